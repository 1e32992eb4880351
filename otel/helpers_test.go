package redislockotel

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"

	"github.com/redislock/redislock"
	_ "github.com/redislock/redislock/internal/test/onethread"
	"github.com/redislock/redislock/redislocktest"
)

func TestMain(m *testing.M) {
	logging.Disable() // go-redis would log every refused connection
	goleak.VerifyTestMain(m)
}

// telemetry collects spans and metrics in memory.
type telemetry struct {
	spans   *tracetest.InMemoryExporter
	tracers *sdktrace.TracerProvider
	reader  *sdkmetric.ManualReader
	meters  *sdkmetric.MeterProvider
}

func newTelemetry(opts ...sdktrace.TracerProviderOption) *telemetry {
	spans, reader := tracetest.NewInMemoryExporter(), sdkmetric.NewManualReader()
	return &telemetry{
		spans:   spans,
		tracers: sdktrace.NewTracerProvider(append(opts, sdktrace.WithSyncer(spans))...),
		reader:  reader,
		meters:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),
	}
}

// observer returns an observer that records to tm.
func (tm *telemetry) observer(opts ...Option) func(context.Context, redislock.Event) {
	return NewObserver(append([]Option{WithTracerProvider(tm.tracers), WithMeterProvider(tm.meters)}, opts...)...)
}

func (tm *telemetry) option(opts ...Option) redislock.Option {
	return redislock.WithObserver(tm.observer(opts...))
}

// start starts an application span.
func (tm *telemetry) start(ctx context.Context, name string) (context.Context, trace.Span) {
	return tm.tracers.Tracer("program").Start(ctx, name)
}

// ended returns the spans with the given name, in the order they ended.
func (tm *telemetry) ended(name string) (spans tracetest.SpanStubs) {
	return slices.DeleteFunc(tm.spans.GetSpans(), func(s tracetest.SpanStub) bool { return s.Name != name })
}

// attributeOf returns the value of an attribute as text, or "".
func attributeOf(s tracetest.SpanStub, key attribute.Key) string {
	for _, a := range s.Attributes {
		if a.Key == key {
			return a.Value.String()
		}
	}
	return ""
}

// tree renders the ended spans and their outcomes as an indented tree, ordered
// by start time.
func (tm *telemetry) tree() string {
	spans := tm.spans.GetSpans()
	slices.SortStableFunc(spans, func(a, b tracetest.SpanStub) int { return a.StartTime.Compare(b.StartTime) })
	var text strings.Builder
	var draw func(parent trace.SpanID, indent string)
	draw = func(parent trace.SpanID, indent string) {
		for _, s := range spans {
			if s.Parent.SpanID() == parent {
				fmt.Fprint(&text, indent, s.Name)
				for _, key := range []attribute.Key{outcomeKey, viaKey, reasonKey} {
					if value := attributeOf(s, key); value != "" {
						fmt.Fprint(&text, " ", value)
					}
				}
				fmt.Fprintln(&text)
				draw(s.SpanContext.SpanID(), indent+"  ")
			}
		}
	}
	draw(trace.SpanID{}, "")
	return text.String()
}

// measured returns all data points, sorted, as "name{attributes} value". A
// histogram's value is its count and sum.
func (tm *telemetry) measured(t *testing.T) (points []string) {
	t.Helper()
	var data metricdata.ResourceMetrics
	require.NoError(t, tm.reader.Collect(t.Context(), &data))
	for _, scope := range data.ScopeMetrics {
		for _, m := range scope.Metrics {
			point := func(set attribute.Set, value string) {
				points = append(points, m.Name+"{"+set.Encoded(attribute.DefaultEncoder())+"} "+value)
			}
			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range data.DataPoints {
					point(p.Attributes, fmt.Sprint(p.Value))
				}
			case metricdata.Gauge[float64]:
				for _, p := range data.DataPoints {
					point(p.Attributes, fmt.Sprint(p.Value))
				}
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					point(p.Attributes, fmt.Sprint(p.Count, " ", p.Sum))
				}
			default:
				require.Failf(t, "unknown data", "%T", data)
			}
		}
	}
	slices.Sort(points)
	return points
}

// inBubble runs a test in virtual time, with a Redis whose Locker is observed.
func inBubble(t *testing.T, test func(t *testing.T, r *redislocktest.Redis, tm *telemetry)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tm := newTelemetry()
		test(t, redislocktest.New(t, tm.option()), tm)
	})
}

// kinds returns every event kind that redislock defines.
func kinds() (all []redislock.EventKind) {
	for k := redislock.EventKind(1); !strings.HasPrefix(k.String(), "EventKind("); k++ {
		all = append(all, k)
	}
	return all
}
