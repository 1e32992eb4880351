// Package integration tests redislock against real Redis servers, which the
// tests start and stop. It contains only tests.
//
// A test belongs here only if it needs something that miniredis lacks, such as
// ACLs, a memory limit, replicas, Cluster, Sentinel, real processes or real
// sockets. It waits for events under long leases and never asserts how long
// something took, so that it passes on a busy machine. Time limits are tested
// in package api, in virtual time.
package integration
