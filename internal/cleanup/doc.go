// Package cleanup releases, in the background, the locks and tickets that have
// no owner. docs/internals/design.md states the rule that it follows.
//
// A claim notes in a [State] what its requests may have left on a server. When
// the token is no longer wanted, the claim passes that State to the server's
// [Cleaner] as a [Task]. All that a task ever sends is the token's release, which
// withdraws its ticket too and is harmless if there is nothing to find.
package cleanup
