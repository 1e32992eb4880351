package redislockotel

import (
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.37.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/redislock/redislock"
)

// keptRenewals bounds the memory of a long hold. The last renewals are the ones
// that explain a loss.
const keptRenewals = 16

// A hold is the span of a lock that is held. Its renewals become events only at
// the end, because a span cannot drop an event that it has been given.
type hold struct {
	trace.Span
	began    time.Time
	renewals int            // so far
	last     []renewalEvent // oldest first
}

// A renewalEvent is an attempt of the watchdog, or an extension.
type renewalEvent struct {
	at   time.Time
	kind redislock.EventKind
	left time.Duration
	err  error
}

func (h *hold) note(e redislock.Event) {
	if len(h.last) == keptRenewals {
		h.last = slices.Delete(h.last, 0, 1)
	}
	h.last = append(h.last, renewalEvent{time.Now(), e.Kind, e.Left, e.Err})
	h.renewals++
}

// addRenewals adds what has been noted to the span.
func (h *hold) addRenewals() {
	h.SetAttributes(renewalsKey.Int(h.renewals))
	for _, r := range h.last {
		attributes := []attribute.KeyValue{leftKey.Float64(r.left.Seconds())}
		if r.err != nil {
			attributes = append(attributes, semconv.ExceptionMessage(validUTF8(r.err.Error())))
		}
		h.AddEvent(r.kind.String(), trace.WithTimestamp(r.at), trace.WithAttributes(attributes...))
	}
}
