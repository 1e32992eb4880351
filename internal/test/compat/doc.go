// Package compat tests the library against earlier releases of itself and
// against other servers that implement the Redis protocol.
//
// The mixed-fleet tests build the worker command from the working tree and from
// each release in .ci/versions, and run them against the same servers. They need
// redis-server, tar and the Git history. The Kvrocks tests need kvrocks in PATH,
// or its path in REDISLOCK_KVROCKS. Both kinds are skipped unless
// REDISLOCK_LONG_TESTS is set.
package compat
