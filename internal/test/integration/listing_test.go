package integration_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// A lock held throughout the iteration is listed exactly once, while other
// locks grow and shrink the keyspace.
func TestServerList(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		const steady, churners = 60, 20
		ctx, lk := t.Context(), locker()
		want := make(map[string]*redislock.Lock)
		for i := range steady {
			name := fmt.Sprint([]string{"steady ", "steady {tag}", "steady {", "steady {a}{b}"}[i%4], i)
			want[name] = hold(t, lk, name, time.Minute, redislock.WithMetadata(name))
		}
		hold(t, lk, "unsteady", time.Minute)

		churning, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		for i := range churners {
			wg.Go(func() {
				for n := 0; churning.Err() == nil; n++ {
					_ = lk.WithLock(churning, fmt.Sprint("churn ", i, n), time.Minute, func(context.Context, *redislock.Lock) error { return nil })
				}
			})
		}
		operator := locker()
		for range 3 {
			got := make(map[string]bool)
			for info, err := range operator.List(ctx, "steady*") {
				require.NoError(t, err)
				require.NotContains(t, got, info.Name)
				require.Contains(t, want, info.Name)
				got[info.Name] = true
				assert.Equal(t, info.Name, info.Metadata)
				assert.True(t, info.Held)
				assert.Empty(t, info.Token)
				granted := time.UnixMicro(want[info.Name].Fence())
				assert.WithinRange(t, info.Since, granted, granted.Add(time.Second)) // a quorum node may grant late
			}
			require.Len(t, got, steady)
		}
		all := 0
		for _, err := range operator.List(ctx, "") {
			require.NoError(t, err)
			all++
		}
		require.GreaterOrEqual(t, all, steady+1)
	})
}
