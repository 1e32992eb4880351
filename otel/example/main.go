// Example prints the spans and metrics of a few locks, using an embedded Redis.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/extra/redisotel/v9"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/redislock/redislock"
	redislockotel "github.com/redislock/redislock/otel"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) error {
	server := miniredis.NewMiniRedis()
	server.ClockTTL(true) // expire keys in real time
	if err := server.Start(); err != nil {
		return err
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr(), DisableIdentity: true}) // or your server, e.g. "localhost:6379"
	defer client.Close()

	// Load the scripts first, to keep one-time setup out of the traces.
	err := redislock.New(client).WithLock(ctx, "first", time.Minute, func(context.Context, *redislock.Lock) error { return nil })
	if err != nil {
		return err
	}

	spans, metrics := tracetest.NewInMemoryExporter(), sdkmetric.NewManualReader() // use OTLP exporters in production
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans)))
	otel.SetMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(metrics)))

	// Disable statement recording, which would expose lock tokens.
	if err := redisotel.InstrumentTracing(client, redisotel.WithDBStatement(false), redisotel.WithDialFilter(true)); err != nil {
		return err
	}
	locker := redislock.New(client, redislock.WithObserver(redislockotel.NewObserver()))
	work(ctx, locker, server)

	printSpans(out, spans.GetSpans())
	var data metricdata.ResourceMetrics
	if err := metrics.Collect(ctx, &data); err != nil {
		return err
	}
	fmt.Fprintln(out)
	printMetrics(out, data)
	return nil
}

// work runs two workers that contend for an order, then two concurrent reports.
// The second report is refused, and the first loses its lock.
func work(ctx context.Context, locker *redislock.Locker, server *miniredis.Miniredis) {
	var workers sync.WaitGroup
	for _, name := range []string{"Alice", "Bob"} {
		workers.Go(func() {
			inSpan(ctx, name+" ships the order", func(ctx context.Context) error {
				return locker.WithLock(ctx, "order:42", 30*time.Second, ship)
			})
		})
	}
	workers.Wait()
	inSpan(ctx, "first report", func(spanCtx context.Context) error {
		return locker.WithLock(spanCtx, "report", 30*time.Second, func(context.Context, *redislock.Lock) error {
			inSpan(ctx, "second report", func(ctx context.Context) error {
				_, err := locker.TryAcquire(ctx, "report", 30*time.Second)
				return err
			})
			server.Del("lock:report") // simulate a manual deletion
			return nil
		})
	})
}

func ship(ctx context.Context, _ *redislock.Lock) error {
	select {
	case <-time.After(100 * time.Millisecond):
		return nil
	case <-ctx.Done(): // the lock was lost, or the program is shutting down
		return context.Cause(ctx)
	}
}

// inSpan calls f in a new application span.
func inSpan(ctx context.Context, name string, f func(ctx context.Context) error) {
	ctx, span := otel.Tracer("example").Start(ctx, name)
	defer span.End()
	if err := f(ctx); err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
}
