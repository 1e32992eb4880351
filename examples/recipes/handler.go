package recipes

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/redislock/redislock"
)

// payHandler serves POST /orders/{id}/pay. pay must skip an order that is paid.
func payHandler(locker *redislock.Locker, pay func(ctx context.Context, order string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		order := r.PathValue("id")
		err := locker.WithLock(r.Context(), "order:"+order, 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			// A client that hangs up ends the wait, but not the payment.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			defer cancel()
			held, stop := lock.Context(ctx) // also ends if the lock is lost
			defer stop()
			return pay(held, order)
		}, redislock.WithWait(2*time.Second))

		switch {
		case errors.Is(err, redislock.ErrNotAcquired):
			http.Error(w, "the order is busy", http.StatusConflict)
		case errors.Is(err, redislock.ErrInvalidName):
			http.Error(w, "invalid order", http.StatusBadRequest)
		case errors.Is(err, redislock.ErrNotRun):
			if r.Context().Err() == nil {
				slog.Error("cannot lock the order", "error", err)
			}
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		case err == nil, errors.Is(err, redislock.ErrNotReleased):
			w.WriteHeader(http.StatusOK)
		default: // the payment failed, or the lock was lost
			slog.Error("payment not confirmed", "order", order, "error", err)
			http.Error(w, "payment not confirmed", http.StatusInternalServerError)
		}
	}
}
