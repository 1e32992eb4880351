package integration_test

import (
	"bytes"
	"context"
	"regexp"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// libraryFrame matches a function in the root package or in a package directly
// under internal. That excludes the test tools, which are one level deeper.
var libraryFrame = regexp.MustCompile(`redislock/redislock(/internal/\w+)?\.`)

// isInboxListener reports whether a goroutine is listening for grants.
func isInboxListener(stack string) bool {
	return strings.Contains(stack, "redislock/internal/waitq.(*Inbox).listen")
}

// isCleanup reports whether a goroutine is removing orphaned locks or tickets.
func isCleanup(stack string) bool {
	return strings.Contains(stack, ".sendInBackground")
}

// labelingLocker returns a Locker whose goroutines get the rig's label when they
// send a request. Cleanup is started by a timer, and so inherits none.
func (r *rig) labelingLocker(t *testing.T) *redislock.Locker {
	client := r.relay.Client(t)
	client.AddHook(labelHook{labels: pprof.WithLabels(context.Background(), pprof.Labels("rig", r.label))})
	return r.lockerWith(client)
}

type labelHook struct {
	fakeredis.NopHook
	labels context.Context
}

func (h labelHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		pprof.SetGoroutineLabels(h.labels)
		return next(ctx, cmd)
	}
}

func (h labelHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		pprof.SetGoroutineLabels(h.labels)
		return next(ctx, cmds)
	}
}

// stackCount matches the number of goroutines that share a stack in a profile.
var stackCount = regexp.MustCompile(`(?m)^(\d+) @`)

// goroutines returns one stack for each of the rig's goroutines that is running
// library code.
func (r *rig) goroutines() (stacks []string) {
	var profile bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1)
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, `"`+r.label+`"`) && libraryFrame.MatchString(stack) {
			n, _ := strconv.Atoi(stackCount.FindStringSubmatch(stack)[1])
			for range n {
				stacks = append(stacks, stack)
			}
		}
	}
	return stacks
}

// The filters match function names, so a rename could silently disable the leak
// checks. Each filter must find a goroutine that is known to be running.
func TestServerGoroutineFilters(t *testing.T) {
	t.Parallel()
	find := func(t *testing.T, r *rig, filter func(stack string) bool) {
		t.Helper()
		found := eventually(soon, func() bool { return slices.ContainsFunc(r.goroutines(), filter) })
		require.True(t, found, "no matching goroutine among:\n%s", strings.Join(r.goroutines(), "\n\n"))
	}

	t.Run("waiter and inbox", func(t *testing.T) {
		r := newRig(t)
		holder := hold(t, r.locker(t), "a", time.Minute)
		wait := r.startWaiter(t.Context(), t, r.slowPoller(t), "a", time.Minute)

		// The listener has no frame in the root package.
		find(t, r, isInboxListener)
		find(t, r, func(stack string) bool {
			return strings.Contains(stack, "redislock.(*Locker).Acquire") && !isInboxListener(stack) && !isCleanup(stack)
		})

		require.NoError(t, holder.Release(t.Context()))
		r.finishWaiter(t, wait)
		r.awaitUnsubscribed(t) // fails if the test's own goroutines match
	})

	t.Run("cleanup", func(t *testing.T) {
		r := newRig(t)
		lk := r.labelingLocker(t)
		reply := r.relay.Once(r.opOn("acquire", "a"), redisserver.HoldReply)
		release := r.relay.Always(r.opOn("release", "a"), redisserver.Hold)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := during(t, reply.Hit(), func() (*redislock.Lock, error) {
			return lk.TryAcquire(ctx, "a", time.Minute)
		}, cancel)
		require.ErrorIs(t, err, context.Canceled)
		r.await(t, release.Hit(), "cleanup request")

		find(t, r, isCleanup)

		reply.Release()
		release.Release()
		r.awaitClean(t)
	})
}
