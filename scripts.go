package redislock

import (
	"embed"

	"github.com/redislock/redislock/internal/protocol"
)

//go:embed lua
var sources embed.FS

// scripts holds the Lua scripts. Redis runs each one atomically, and they make
// every decision about ownership:
//
//	acquire   takes the lock or queues a ticket
//	extend    sets the lease if the token matches
//	swap      moves the lock to a new token
//	release   deletes the lock if the token matches, and serves the queue
//	keep      releases a lock that has a minimum hold
//	tick      reads the last tick of Once, or records it if the token matches
//	inspect   reads the state of a name
//	revoke    replaces the holder with a marker
//	break     removes the holder and serves the queue
//	check     tries every command that the others call
//
// Those in lua/shared serve a lock that is shared, and those in lua/quorum run on
// the nodes of a quorum. Each file documents its keys, arguments and replies, which
// internal/protocol encodes. docs/internals/scripts.md is a guide to them.
var scripts = protocol.Load(sources)
