package redislockotel

import (
	"slices"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// An Option configures [NewObserver]. A nil Option is ignored.
type Option func(*config)

type config struct {
	tracers    trace.TracerProvider
	meters     metric.MeterProvider
	attributes []attribute.KeyValue
	label      func(name string) string // nil omits the name attribute
}

func newConfig(opts []Option) *config {
	c := &config{tracers: otel.GetTracerProvider(), meters: otel.GetMeterProvider()}
	for _, opt := range opts {
		if opt != nil {
			opt(c)
		}
	}
	return c
}

// WithTracerProvider sets the tracer provider. If it is unset or nil, the
// global provider is used. Use package trace/noop to disable tracing.
func WithTracerProvider(provider trace.TracerProvider) Option {
	return func(c *config) {
		if provider != nil {
			c.tracers = provider
		}
	}
}

// WithMeterProvider sets the meter provider. If it is unset or nil, the global
// provider is used. Use package metric/noop to disable metrics.
func WithMeterProvider(provider metric.MeterProvider) Option {
	return func(c *config) {
		if provider != nil {
			c.meters = provider
		}
	}
}

// WithAttributes adds attributes to all spans and metrics. Repeated uses
// accumulate.
func WithAttributes(attributes ...attribute.KeyValue) Option {
	attributes = slices.Clone(attributes)
	return func(c *config) { c.attributes = append(c.attributes, attributes...) }
}

// WithNameAttribute adds a redislock.name attribute to the metrics. The
// function f maps a lock name to the attribute's value, such as "order:42" to
// "order". By default, or if f is nil, the attribute is omitted. Spans always
// carry the full name.
//
// Each value adds series to every metric for the life of the process, so f must
// return at most a few dozen distinct values. It must be deterministic and safe
// for concurrent use, and must not block. It is also called with names that
// redislock rejected.
func WithNameAttribute(f func(name string) string) Option {
	return func(c *config) { c.label = f }
}
