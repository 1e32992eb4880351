// Package onethread limits a test binary that is built with -race to one
// thread. Tests that use [testing/synctest] import it for that effect.
//
// The runtime runs all timers of a bubble under one context of the race
// detector. If two threads receive from expired timers at once, they corrupt
// that context, and the binary crashes. One thread is enough to find races,
// since the detector looks for missing synchronization and not for simultaneous
// access.
package onethread
