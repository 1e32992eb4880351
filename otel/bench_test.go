package redislockotel

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	metricnoop "go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/redislock/redislock"
)

// BenchmarkLock measures the two events of an acquire and release cycle.
func BenchmarkLock(b *testing.B) {
	for name, opts := range map[string][]Option{
		"noop": {WithTracerProvider(tracenoop.NewTracerProvider()), WithMeterProvider(metricnoop.NewMeterProvider())},
		"metrics": {WithTracerProvider(tracenoop.NewTracerProvider()),
			WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())))},
		"spans": {WithTracerProvider(sdktrace.NewTracerProvider()), WithMeterProvider(metricnoop.NewMeterProvider())},
	} {
		b.Run(name, func(b *testing.B) {
			observe, now := NewObserver(opts...), time.Now()
			acquired := redislock.Event{Kind: redislock.EventAcquired, Name: "a", ID: 1, Via: redislock.ViaFree, Questions: 1, Asked: []time.Time{now}}
			released := redislock.Event{Kind: redislock.EventReleased, Name: "a", ID: 1, Held: time.Second, Releasing: now}
			b.ReportAllocs()
			for b.Loop() {
				observe(b.Context(), acquired)
				observe(b.Context(), released)
			}
		})
	}
}

// BenchmarkHeldLock measures the memory that the observer keeps for a sampled
// lock, before and after many renewals.
func BenchmarkHeldLock(b *testing.B) {
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	for _, renewals := range []int{0, 200} {
		b.Run(fmt.Sprint(renewals, " renewals"), func(b *testing.B) {
			const locks = 1000
			for b.Loop() {
				observe, before := NewObserver(WithTracerProvider(sdktrace.NewTracerProvider())), heap()
				for id := range uint64(locks) {
					observe(b.Context(), redislock.Event{Kind: redislock.EventAcquired, Name: "a", ID: id})
					for range renewals {
						observe(b.Context(), redislock.Event{Kind: redislock.EventRenewed, Name: "a", ID: id})
					}
				}
				b.ReportMetric((heap()-before)/locks, "B/lock")
				runtime.KeepAlive(observe)
			}
		})
	}
}
