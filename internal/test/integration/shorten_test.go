package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// The second request must get through wherever the first does.
func TestServerShortensLeaseUnderAnyCondition(t *testing.T) {
	t.Parallel()
	fill := func(t *testing.T, s *site, _ string) (undo func()) {
		set := func(limit string) {
			for _, server := range s.servers {
				server.Do(t, "CONFIG", "SET", "maxmemory", limit)
			}
		}
		set("1")
		return func() { set("0") }
	}
	for name, c := range map[string]struct {
		site    string
		options []redislock.Option
		begin   func(t *testing.T, s *site, name string) (undo func())
	}{
		"full server": {"single", nil, fill},
		"full quorum": {"quorum", nil, fill},
		"strict replicas": {"replicas", []redislock.Option{redislock.WithStrictReplicas(1, patience)},
			func(*testing.T, *site, string) func() { return func() {} }},
		"moving slot": {"cluster", nil, func(t *testing.T, s *site, name string) func() {
			m := s.cluster.BeginMigration(t, keyOf(name), s.otherPrimary(t, name))
			return func() { moveAllKeys(t, m, name); m.Finish(t) }
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startSite(t, c.site)
			lk := s.locker(t, c.options...)
			for name, mode := range map[string]redislock.AcquireOption{"writer": nil, "reader": asReader} {
				lock := hold(t, lk, name, 3*time.Hour, mode)
				require.NoError(t, lk.Drain(t.Context())) // for the slowest server of a quorum
				undo := c.begin(t, s, name)
				require.NoError(t, lock.Extend(t.Context(), time.Hour))
				s.requireLeaseAtMost(t, name, time.Hour)
				lock, err := lk.Resume(t.Context(), name, lock.Detach(), time.Minute)
				require.NoError(t, err)
				s.requireLeaseAtMost(t, name, time.Minute)
				undo()
				releaseEach(t, lock)
			}
		})
	}
}

// With its keys on two nodes, an exclusive lock is extended by its own key alone.
func TestServerShortensLeaseWithoutFenceRecord(t *testing.T) {
	t.Parallel()
	s := startSite(t, "cluster")
	lock := hold(t, s.locker(t), "a", time.Hour)
	s.cluster.BeginMigration(t, keyOf("a"), s.otherPrimary(t, "a")).MoveKeys(t, fenceOf("a"))
	require.NoError(t, lock.Extend(t.Context(), time.Minute))
	s.requireLeaseAtMost(t, "a", time.Minute)
}

// requireLeaseAtMost fails if a longer lease keeps name taken. That is one on any
// server, replicas included, or on a majority of a quorum.
func (s *site) requireLeaseAtMost(t *testing.T, name string, limit time.Duration) {
	t.Helper()
	servers, allowed := s.servers, 0
	if s.cluster != nil {
		servers = []*redisserver.Server{s.cluster.Primary(t, keyOf(name))}
	} else if s.quorum {
		allowed = len(servers) / 2
	}
	longer := 0
	for _, server := range servers {
		left := time.Duration(server.Do(t, "PTTL", keyOf(name)).(int64)) * time.Millisecond
		require.Positive(t, left)
		if left > limit+5*time.Millisecond { // the clock of shared leases is that coarse
			longer++
		}
	}
	require.LessOrEqual(t, longer, allowed, "servers with more than %s for the %s", limit, name)
}
