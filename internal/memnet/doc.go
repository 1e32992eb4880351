// Package memnet is an in-memory, TCP-like network with fault injection:
// latency, dropped or stalled connections, and lost or delayed requests and
// replies. It starts no goroutines and blocks only on channels and timers, so
// it works in a testing/synctest bubble.
package memnet
