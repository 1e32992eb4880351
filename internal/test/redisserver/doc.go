// Package redisserver runs real redis-server processes for tests. Servers can
// be paused, killed and restarted, and a TCP relay in front of them can drop,
// delay or fake selected requests and replies.
//
//	server := redisserver.Start(t)
//	relay := redisserver.NewRelay(t, server.Addr())
//	client := relay.Client(t, redisserver.NoRetry)
//	rule := relay.Once(redisserver.Command("evalsha"), redisserver.SwallowReply)
//	... // a call that uses client
//	<-rule.Hit() // the server has executed the script; the reply never arrives
//
// StartCluster, StartSentinel, StartReplicated and StartMany start groups of
// servers whose members can fail individually. On a [Network], a partition can
// split such a group and its clients into two sides that both stay alive.
//
// Processes, connections and goroutines are cleaned up when the test that
// started them ends.
//
// Errors are reported with Fatal, so unless documented otherwise, functions
// that take or retain a testing.TB must be called from the test's goroutine.
package redisserver
