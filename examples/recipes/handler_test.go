package recipes

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/redislocktest"
)

func TestPayHandlerStatuses(t *testing.T) {
	type action func(r *redislocktest.Redis, hangUp func())
	var (
		nothing action = func(*redislocktest.Redis, func()) {}
		down    action = func(r *redislocktest.Redis, _ func()) { r.Down() }
	)
	for name, c := range map[string]struct {
		before, during action
		status         int
		paid           bool
	}{
		"free":            {nothing, nothing, http.StatusOK, true},
		"busy":            {func(r *redislocktest.Redis, _ func()) { r.Hold("order:42") }, nothing, http.StatusConflict, false},
		"outage":          {down, nothing, http.StatusServiceUnavailable, false},
		"release fails":   {nothing, down, http.StatusOK, true},
		"client hangs up": {nothing, func(_ *redislocktest.Redis, hangUp func()) { hangUp() }, http.StatusOK, true},
		"lock lost":       {nothing, func(r *redislocktest.Redis, _ func()) { r.Lose("order:42") }, http.StatusInternalServerError, false},
		"payment hangs":   {nothing, func(*redislocktest.Redis, func()) { time.Sleep(time.Minute) }, http.StatusInternalServerError, false},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				ctx, hangUp := context.WithCancel(t.Context())
				defer hangUp()
				paid, mux, w := false, http.NewServeMux(), httptest.NewRecorder()
				mux.Handle("POST /orders/{id}/pay", payHandler(r.Locker(), func(ctx context.Context, _ string) error {
					c.during(r, hangUp)
					time.Sleep(time.Second)
					paid = ctx.Err() == nil
					return ctx.Err()
				}))
				c.before(r, hangUp)
				mux.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/orders/42/pay", nil))
				require.Equal(t, c.status, w.Code)
				require.Equal(t, c.paid, paid)
			})
		})
	}
}
