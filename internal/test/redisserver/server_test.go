package redisserver

import (
	"bytes"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	s := Start(t)
	c := s.Client(t, NoRetry)
	require.NoError(t, c.Ping(testContext(t)).Err())
	s.Pause()
	reply := inBackground(func() error { return c.Ping(testContext(t)).Err() })
	requireQuiet(t, reply)
	s.Resume()
	require.NoError(t, await(t, reply))
}

func TestKillRefusesAndRestartKeepsAddress(t *testing.T) {
	t.Parallel()
	s := Start(t)
	c := s.Client(t, NoRetry)
	addr := s.Addr()
	require.NoError(t, c.Set(testContext(t), "k", "v", 0).Err())
	s.Kill()
	require.Error(t, c.Ping(testContext(t)).Err())
	_, err := net.Dial("tcp", addr)
	require.Error(t, err)
	s.Kill() // a dead server stays dead
	s.Restart()
	require.Equal(t, addr, s.Addr())
	require.ErrorIs(t, c.Get(testContext(t), "k").Err(), redis.Nil)
}

func TestKilledServerKeepsItsPortReserved(t *testing.T) {
	t.Parallel()
	s := Start(t)
	s.Kill()
	_, err := reserve(s.port)
	require.Error(t, err)
}

func TestServerThatHangsLogsWhere(t *testing.T) {
	t.Parallel()
	s := Start(t, WithConfig("lua-time-limit", "3600000"))
	const spin = `redis.log(redis.LOG_WARNING, "spinning") while true do end`
	c := s.Client(t, NoRetry)
	reply := inBackground(func() error { return c.Eval(testContext(t), spin, nil).Err() })
	require.Eventually(t, func() bool { return bytes.Contains(s.log(0), []byte("spinning")) }, readyTimeout, pollInterval)
	s.current().stopOrAbort()
	require.Error(t, await(t, reply))
	require.Contains(t, string(s.log(0)), "crashed by signal")
}

func TestPersistenceSurvivesKillAndRestart(t *testing.T) {
	t.Parallel()
	s := Start(t, WithPersistence())
	s.Do(t, "set", "k", "v")
	s.Kill()
	s.Restart()
	require.Equal(t, "v", s.Do(t, "get", "k"))
	s.Do(t, "set", "k", "w")
	s.Restart() // without a preceding Kill
	require.Equal(t, "w", s.Do(t, "get", "k"))
}
