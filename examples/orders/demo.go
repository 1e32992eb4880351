package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
)

// config holds the command-line flags.
type config struct {
	redisAddr  string // "" for an embedded Redis
	ordersFile string // "" for sampleOrders
	workers    int
	ttl        time.Duration
	unsafe     bool
	seed       uint64
}

// demo holds the state shared by the workers of one run.
type demo struct {
	config
	style       style
	out         io.Writer
	queue       *queue
	store       *store
	locker      *redislock.Locker // nil with -unsafe
	timeline    *timeline
	paused      string // id of the order whose first worker is paused
	pauseFor    time.Duration
	backoffBase time.Duration // doubles with each failure in a row
	losses      atomic.Int64  // lost locks, excluding the paused order's

	// authorize is the slow call to the payment provider. It only reserves the
	// money and is safe to repeat; the charge happens in the store.
	authorize func(context.Context, order) error
	// stall blocks the paused worker. Tests replace it to wait for an event.
	stall func(ctx context.Context, id string) error
}

// newDemo sets up a run. Timings derive from the TTL: a message is redelivered
// before the lease expires, so that another worker has to wait for the lock,
// and the pause lasts well past the expiry.
func newDemo(c config, orders []order, db *store, locker *redislock.Locker, out io.Writer, style style) *demo {
	paused := orders[len(orders)/10].ID
	d := &demo{
		config:      c,
		style:       style,
		out:         out,
		queue:       newQueue(withDuplicates(orders, paused, c.seed), c.ttl*3/4),
		store:       db,
		locker:      locker,
		timeline:    newTimeline(out, style),
		paused:      paused,
		pauseFor:    3 * c.ttl,
		backoffBase: 25 * time.Millisecond,
		authorize:   callProvider,
	}
	d.stall = func(ctx context.Context, _ string) error { return sleep(ctx, d.pauseFor) }
	return d
}

// callProvider simulates the latency of a fast payment provider.
func callProvider(ctx context.Context, _ order) error {
	return sleep(ctx, 4*time.Millisecond+rand.N(6*time.Millisecond))
}

// run starts the workers and waits for them. If one fails, the rest are
// stopped. An interrupt is not an error; the audit shows how far the run got.
func (d *demo) run(ctx context.Context) error {
	workCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, name := range d.names() {
		wg.Go(func() {
			w := worker{demo: d, name: name}
			if err := w.run(workCtx); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(workCtx)
}

func (d *demo) names() []string {
	names := make([]string, d.workers)
	for i := range names {
		names[i] = fmt.Sprintf("w%d", i+1)
	}
	return names
}

// runDemo loads, charges and audits the orders. Double or missing charges are
// reported in the audit, not as an error.
func runDemo(ctx context.Context, c config, out io.Writer, style style) (audit, error) {
	orders, bad, err := loadOrders(c.ordersFile)
	if err != nil {
		return audit{}, err
	}
	dir, err := os.MkdirTemp("", "redislock-orders-")
	if err != nil {
		return audit{}, err
	}
	defer os.RemoveAll(dir)
	db, err := openStore(ctx, dir, orders)
	if err != nil {
		return audit{}, err
	}
	defer db.close()
	locker, closeRedis, err := openLocker(ctx, c)
	if err != nil {
		return audit{}, err
	}
	defer closeRedis()

	d := newDemo(c, orders, db, locker, out, style)
	d.printHeader(len(orders), bad)
	runErr := d.run(ctx)
	// Report what was charged even after an interrupt.
	a, err := db.audit(context.WithoutCancel(ctx))
	if err == nil {
		d.printSummary(a, ctx.Err() != nil)
	}
	return a, errors.Join(runErr, err)
}

func loadOrders(file string) ([]order, []badRow, error) {
	in, err := openOrders(file)
	if err != nil {
		return nil, nil, err
	}
	defer in.Close()
	orders, bad, err := readOrders(in)
	if err == nil && len(orders) == 0 {
		err = fmt.Errorf("no valid order, and %s", count(len(bad), "malformed row", "malformed rows"))
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", fileName(file), err)
	}
	return orders, bad, nil
}
