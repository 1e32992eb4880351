package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A rival takes nodes 0 and 1, and the release cannot reach node 0.
func TestQuorumReleaseWarnsOfSecondHolder(t *testing.T) {
	t.Parallel()
	faults := map[string]func(*fakeRedis){
		"down":   func(r *fakeRedis) { r.Net.Down() },
		"silent": func(r *fakeRedis) { r.Net.Stall() },
		"cut":    func(r *fakeRedis) { r.Net.Fail(opRelease, memnet.CutRequest, 1000) },
	}
	rivals := map[string]func(*fakeQuorum){
		"none":      func(*fakeQuorum) {},
		"just came": func(q *fakeQuorum) { q.acquire("a", time.Minute) },
		"at work":   func(q *fakeQuorum) { q.acquire("a", time.Minute); time.Sleep(time.Second) },
		"gone": func(q *fakeQuorum) {
			require.NoError(q.t, q.acquire("a", time.Minute).Release(q.t.Context()))
			time.Sleep(time.Second)
		},
		"SET NX": func(q *fakeQuorum) { q.nodes[0].TakeOver("lock:a"); q.nodes[1].TakeOver("lock:a") },
	}
	for fault, begin := range faults {
		for rival, come := range rivals {
			for _, mode := range []string{"exclusive", "shared"} {
				t.Run(fault+"/"+rival+"/"+mode, func(t *testing.T) {
					inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
						log := q.nodes[2]
						lk := q.locker(redislock.WithLogger(log.slowLogger()))
						err := lk.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
							time.Sleep(time.Second)
							q.nodes[0].FlushAll()
							q.nodes[1].FlushAll()
							come(q)
							begin(q.nodes[0])
							return nil
						}, holderModes[mode]...)
						want := 1
						if rival == "none" {
							want = 0
						}
						assert.Len(t, log.Logged("has had another holder"), want, "when WithLock returns %v", err)
						time.Sleep(3 * time.Minute)
						require.Len(t, log.Logged(""), want)
					})
				})
			}
		}
	}
}

// The holder has a bare majority, because a rival has the vote of node 0.
func TestQuorumReleaseIgnoresRivalWithMinority(t *testing.T) {
	for name, disturb := range map[string]func(*fakeQuorum){
		"lost reply": func(q *fakeQuorum) { q.nodes[1].Net.Fail(opRelease, memnet.CutReply, 1) },
		"slow voter": func(q *fakeQuorum) { time.AfterFunc(time.Second, q.nodes[1].Net.DelayReply(opRelease)) },
		"all connections cut": func(q *fakeQuorum) {
			q.nodes[2].SetRTT(nodeTimeout / 2)
			for _, r := range q.nodes {
				r.Net.Fail(opRelease, memnet.CutReply, 1)
			}
		},
		"all slow, and the rival takes over": func(q *fakeQuorum) {
			for i, r := range q.nodes {
				time.AfterFunc(time.Duration(i+1)*2*nodeTimeout, r.Net.DelayReply(opRelease))
				time.AfterFunc(time.Millisecond, func() { r.TakeOver("lock:a") })
			}
		},
	} {
		for _, patience := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, "/", patience), func(t *testing.T) {
				inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
					q.nodes[0].TakeOver("lock:a")
					lock := q.acquire("a", time.Minute)
					disturb(q)
					ctx, cancel := sibling.WithTimeout(t.Context(), patience)
					defer cancel()
					if err := lock.Release(ctx); patience > 0 {
						assert.NoError(t, err)
					}
					time.Sleep(time.Minute)
					require.Empty(t, q.nodes[0].Logged(""))
				})
			})
		}
	}
}

func TestContendedQuorumLogsNoSecondHolder(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for _, rtt := range []time.Duration{time.Millisecond, 70 * time.Millisecond, 200 * time.Millisecond} {
		t.Run(rtt.String(), func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lockers := []*redislock.Locker{q.locker(), q.locker(), q.locker(), q.locker()}
				for _, r := range q.nodes {
					r.Net.SetLatency(func() time.Duration { return rtt/4 + rand.N(rtt/2) })
				}
				modes := []string{"exclusive", "exclusive", "shared"}
				fakeredis.Concurrently(len(lockers), func(i int) {
					for n := range 6 {
						assert.NoError(t, lockers[i].WithLock(t.Context(), "a", time.Minute, doNothing, holderModes[modes[(i+n)%len(modes)]]...))
					}
				})
				time.Sleep(time.Minute)
				require.Empty(t, q.nodes[0].Logged("may have run twice"))
			})
		})
	}
}
