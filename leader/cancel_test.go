package leader_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/leader"
)

func TestRunKeepsTheLeadersFailureAtShutdown(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		lk := redislock.New(r.Client)
		for _, cause := range []error{context.Canceled, redislock.ErrLost, errors.Join(context.Canceled, io.EOF)} {
			shutDown := func(result func(context.Context) error) error {
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				defer r.Net.Delay("release")() // so that the release reports the cause
				return leader.New(lk, "a", ttl).Run(ctx, func(ctx context.Context, _ int64) error {
					cancel(cause)
					return result(ctx)
				})
			}
			for _, failure := range []error{
				errLead, errors.Join(context.Canceled, errLead), fmt.Errorf("stopping: %w", errors.Join(errLead, cause)),
			} {
				err := shutDown(func(context.Context) error { return failure })
				require.ErrorIs(t, err, errLead)
				require.ErrorIs(t, err, context.Canceled)
			}
			for _, ended := range []error{cause, fmt.Errorf("stopping: %w", cause), errors.Join(context.Canceled, cause)} {
				require.Equal(t, context.Canceled, shutDown(func(context.Context) error { return ended }))
			}
			require.Equal(t, context.Canceled, shutDown(func(ctx context.Context) error {
				return lk.WithLock(ctx, "b", ttl, func(context.Context, *redislock.Lock) error { return nil })
			}))
		}
	})
}
