package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// exampleServer is an in-memory Redis that lets the examples run anywhere. Its
// keys expire only when an example calls expire.
type exampleServer struct{ *miniredis.Miniredis }

// exampleRedis starts a server and connects to it. A real program would call
// redis.NewClient instead.
func exampleRedis() (*redis.Client, exampleServer) {
	m := miniredis.NewMiniRedis()
	if err := m.Start(); err != nil {
		panic(err)
	}
	return redis.NewClient(&redis.Options{Addr: m.Addr()}), exampleServer{m}
}

// expire advances only the server's clock, so locks expire without their
// holders noticing, as if the process had been paused.
func (s exampleServer) expire(lease time.Duration) { s.FastForward(lease) }

// Create one client and one Locker, and share them among all goroutines. Tell
// the outcomes apart, so that finished work is not repeated only because its
// release failed.
func Example() {
	client, server := exampleRedis() // in your program: redis.NewClient
	defer server.Close()
	defer client.Close()
	locker := redislock.New(client)

	charge := func(_ context.Context, account string, fence int64) error {
		fmt.Println("charging", account)
		return nil // the database should reject a fence below the highest it has seen
	}
	err := locker.WithLock(context.Background(), "account:7", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
		return charge(ctx, "account 7", lock.Fence()) // ctx is canceled if the lock is lost
	})
	switch {
	case errors.Is(err, redislock.ErrNotRun):
		fmt.Println("not started:", err)
	case errors.Is(err, redislock.ErrLost), errors.Is(err, redislock.ErrNotHeld):
		fmt.Println("may have run twice:", err)
	case err == nil, errors.Is(err, redislock.ErrNotReleased):
		fmt.Println("done")
	default:
		fmt.Println("failed:", err)
	}
	// Output:
	// charging account 7
	// done
}

// WithLock waits for the lock, renews it while the function runs, and releases
// it afterwards, even if the function panics.
func ExampleLocker_WithLock() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	// Each order has its own name, so keep fencing records only briefly.
	locker := redislock.New(client, redislock.WithFenceRetention(time.Minute))

	pack := func(_ context.Context, order string, fence int64) error {
		fmt.Println("packing", order, "with a fence:", fence > 0)
		return nil
	}
	err := locker.WithLock(ctx, "order:42", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
		return pack(ctx, "order 42", lock.Fence())
	})
	fmt.Println("error:", err)
	fmt.Println("still locked:", server.Exists("lock:order:42"))
	// Output:
	// packing order 42 with a fence: true
	// error: <nil>
	// still locked: false
}

// If the lock is lost, WithLock cancels the function's context and reports the
// loss, even if the function returns nil.
func ExampleLocker_WithLock_lost() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	// Each order has its own name, so keep fencing records only briefly.
	locker := redislock.New(client, redislock.WithFenceRetention(time.Minute))

	err := locker.WithLock(ctx, "order:42", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
		_ = server.Set(lock.Key(), "another-token") // simulate a takeover
		_ = lock.Extend(ctx, 30*time.Second)        // detect it now rather than at the next renewal
		<-ctx.Done()
		fmt.Println("stop working:", errors.Is(context.Cause(ctx), redislock.ErrLost))
		return nil
	})
	if errors.Is(err, redislock.ErrLost) || errors.Is(err, redislock.ErrNotHeld) {
		fmt.Println("the work may have run twice")
	}
	// Output:
	// stop working: true
	// the work may have run twice
}

// TryWithLock skips the function while somebody else holds the lock.
func ExampleLocker_TryWithLock() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	export := func() {
		ran, err := locker.TryWithLock(ctx, "export", 30*time.Second, func(context.Context, *redislock.Lock) error {
			fmt.Println("exporting")
			return nil
		})
		switch {
		case err != nil:
			fmt.Println("failed:", err)
		case !ran:
			fmt.Println("skipped: an export is running")
		}
	}
	export()
	if _, err := locker.Acquire(ctx, "export", time.Minute); err != nil { // as another process would
		panic(err)
	}
	export()
	// Output:
	// exporting
	// skipped: an export is running
}

// report rebuilds a report while holding a lock.
func report(ctx context.Context, locker *redislock.Locker) (err error) {
	lock, err := locker.Acquire(ctx, "report", time.Minute, redislock.WithWait(10*time.Second))
	if err != nil {
		return err
	}
	defer func() {
		// WithoutCancel makes Release wait for the reply even if ctx is done.
		err = errors.Join(err, lock.Release(context.WithoutCancel(ctx)))
	}()

	held, cancel := lock.Context(ctx) // canceled when the lock ends
	defer cancel()
	return rebuild(held)
}

var rebuild = func(context.Context) error { fmt.Println("rebuilding"); return nil }

// When you release a lock yourself, check the error: it reports whether the
// lock was lost. A named result lets a deferred Release return it.
func Example_byHand() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	locker := redislock.New(client)

	fmt.Println("error:", report(context.Background(), locker))

	rebuild = func(context.Context) error { server.FlushAll(); return nil }
	err := report(context.Background(), locker)
	fmt.Println("not held:", errors.Is(err, redislock.ErrNotHeld))
	// Output:
	// rebuilding
	// error: <nil>
	// not held: true
}

// Acquire waits until it gets the lock, ctx is done or the WithWait limit
// passes. Canceling ctx afterwards does not affect the lock.
func ExampleLocker_Acquire() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)
	rebuild := func(context.Context) error { fmt.Println("rebuilding"); return nil }

	report := func() (err error) {
		lock, err := locker.Acquire(ctx, "report", time.Minute, redislock.WithWait(10*time.Second))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, lock.Release(context.WithoutCancel(ctx))) }()

		held, cancel := lock.Context(ctx) // canceled when the lock ends
		defer cancel()
		if err := rebuild(held); err != nil {
			return err
		}
		if err := lock.Extend(ctx, time.Minute); err != nil { // one minute from now
			return err
		}
		return rebuild(held)
	}
	fmt.Println("error:", report())
	// Output:
	// rebuilding
	// rebuilding
	// error: <nil>
}

// If the deadline passes while the lock is held elsewhere, the error matches
// both ErrNotAcquired and the context's error.
func ExampleLocker_Acquire_deadline() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	holder, err := locker.Acquire(ctx, "report", time.Minute)
	if err != nil {
		panic(err)
	}
	defer holder.Release(context.WithoutCancel(ctx))

	waiting, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	_, err = locker.Acquire(waiting, "report", time.Minute)
	fmt.Println("not acquired:", errors.Is(err, redislock.ErrNotAcquired))
	fmt.Println("deadline exceeded:", errors.Is(err, context.DeadlineExceeded))
	// Output:
	// not acquired: true
	// deadline exceeded: true
}

// Release hands the lock directly to the first waiter, even if that waiter is
// in another process.
func ExampleLocker_Acquire_handOver() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	here, there := redislock.New(client), redislock.New(client) // simulate two processes

	first, err := here.Acquire(ctx, "report", time.Minute)
	if err != nil {
		panic(err)
	}
	granted := make(chan *redislock.Lock)
	go func() {
		lock, err := there.Acquire(ctx, "report", time.Minute)
		if err != nil {
			panic(err)
		}
		granted <- lock
	}()
	for {
		info, err := here.Inspect(ctx, "report")
		if err != nil {
			panic(err)
		}
		if info.Waiters > 0 { // processes in the queue
			fmt.Println("waiting:", info.Waiters)
			break
		}
		time.Sleep(time.Millisecond)
	}

	fmt.Println("released:", first.Release(ctx) == nil)
	second := <-granted
	fmt.Println("newer fence:", second.Fence() > first.Fence())
	_, err = here.TryAcquire(ctx, "report", time.Minute)
	fmt.Println("held by the waiter:", errors.Is(err, redislock.ErrNotAcquired))
	fmt.Println("released:", second.Release(ctx) == nil)
	// Output:
	// waiting: 1
	// released: true
	// newer fence: true
	// held by the waiter: true
	// released: true
}

// WithLocks runs the function only after acquiring all of the locks. Each lock
// has its own fencing token.
func ExampleLocker_WithLocks() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	transfer := func(_ context.Context, from, to *redislock.Lock, cents int) error {
		fmt.Println(cents, "cents from", from.Name(), "to", to.Name(), "with fences:", from.Fence() > 0, to.Fence() > 0)
		return nil
	}
	accounts := []string{"account:7", "account:3"}
	err := locker.WithLocks(ctx, accounts, 30*time.Second, func(ctx context.Context, locks *redislock.Locks) error {
		return transfer(ctx, locks.Lock("account:7"), locks.Lock("account:3"), 500)
	})
	fmt.Println("error:", err)
	// Output:
	// 500 cents from account:7 to account:3 with fences: true true
	// error: <nil>
}

// AcquireAll acquires either all of the locks or none.
func ExampleLocker_AcquireAll() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	other, err := locker.Acquire(ctx, "seat:12B", time.Minute)
	if err != nil {
		fmt.Println(err)
		return
	}
	seats := []string{"seat:12A", "seat:12B"}
	_, err = locker.AcquireAll(ctx, seats, time.Minute, redislock.WithWait(0))
	fmt.Println("taken:", errors.Is(err, redislock.ErrNotAcquired))
	fmt.Println("12A is held:", server.Exists("lock:seat:12A"))

	if err := other.Release(ctx); err != nil {
		fmt.Println(err)
	}
	locks, err := locker.AcquireAll(ctx, seats, time.Minute, redislock.WithWait(0))
	fmt.Println("error:", err)
	fmt.Println("released:", locks.Release(ctx) == nil)
	// Output:
	// taken: true
	// 12A is held: false
	// error: <nil>
	// released: true
}

// TryAcquire suits work that only one process needs to do: the others skip it
// instead of waiting. To keep a late host from repeating it, use Once.
func ExampleLocker_TryAcquire() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	nightly := func(host string, work func(context.Context)) {
		lock, err := locker.TryAcquire(ctx, "nightly", time.Minute, redislock.WithWatchdog())
		switch {
		case errors.Is(err, redislock.ErrNotAcquired):
			fmt.Println(host, "skips: already running")
			return
		case err != nil:
			fmt.Println(host, "failed:", err)
			return
		}
		defer func() { fmt.Println("released:", lock.Release(context.WithoutCancel(ctx)) == nil) }()

		limited, cancel := context.WithTimeout(ctx, time.Hour) // in case the work hangs
		defer cancel()
		held, stop := lock.Context(limited)
		defer stop()
		fmt.Println(host, "works, lock", lock.Name(), "has key", lock.Key())
		work(held)
	}
	nightly("web-1", func(context.Context) {
		nightly("web-2", func(context.Context) {}) // arrives meanwhile
	})
	// Output:
	// web-1 works, lock nightly has key lock:nightly
	// web-2 skips: already running
	// released: true
}

// Resume adopts a lock by its token, typically in another process. Add
// WithNewToken if the token can arrive twice.
func ExampleLocker_Resume() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	first, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}
	token := first.Detach() // the lock stays in Redis; send the token with the job

	lock, err := locker.Resume(ctx, "import", token, time.Minute)
	if err != nil {
		panic(err)
	}
	fmt.Println("same acquisition:", lock.Fence() == first.Fence())
	fmt.Println("released:", lock.Release(ctx) == nil)

	_, err = locker.Resume(ctx, "import", token, time.Minute) // never creates a lock
	fmt.Println("too late:", errors.Is(err, redislock.ErrNotHeld))
	// Output:
	// same acquisition: true
	// released: true
	// too late: true
}

// Detach ends a handle without releasing the lock, so that another process can
// resume the lock and finish the work.
func ExampleLock_Detach() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	// Each order has its own name, so keep fencing records only briefly.
	locker := redislock.New(client, redislock.WithFenceRetention(time.Minute))

	var job struct{ Order, Token string } // the message to the other process
	err := locker.WithLock(ctx, "order:42", time.Minute, func(ctx context.Context, lock *redislock.Lock) error {
		job.Order = "order 42"
		job.Token = lock.Detach() // WithLock no longer renews or releases the lock
		fmt.Println("detached:", errors.Is(lock.Err(), redislock.ErrDetached))
		return nil
	})
	fmt.Println("error:", err)
	fmt.Println("still locked:", server.Exists("lock:order:42"))

	// The other process must resume within a minute of the last renewal.
	// WithNewToken keeps a duplicate of the message from resuming the lock too.
	lock, err := locker.Resume(ctx, "order:42", job.Token, time.Minute, redislock.WithNewToken(), redislock.WithWatchdog())
	if errors.Is(err, redislock.ErrNotHeld) {
		panic("the lock has expired, or was already resumed")
	}
	if err != nil {
		panic(err)
	}
	fmt.Println("finishing", job.Order)
	fmt.Println("released:", lock.Release(ctx) == nil)
	// Output:
	// detached: true
	// error: <nil>
	// still locked: true
	// finishing order 42
	// released: true
}

// A minimum hold keeps the name taken after a short job has finished, so that a
// host with a slow clock does not repeat the job. Redis enforces the hold, so
// the process may exit. A job that has failed is not repeated either; Once lets
// another host take it over.
func ExampleWithMinHold() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	nightly := func(host string) {
		lock, err := locker.TryAcquire(ctx, "nightly", time.Minute,
			redislock.WithMinHold(time.Hour), redislock.WithWatchdog(), redislock.WithMetadata(host))
		var refused *redislock.Error
		if errors.Is(err, redislock.ErrNotAcquired) && errors.As(err, &refused) {
			fmt.Println(host, "skips: already started on", refused.Holder.Metadata)
			return
		}
		if err != nil {
			fmt.Println(host, "failed:", err)
			return
		}
		fmt.Println(host, "works")
		fmt.Println("released:", lock.Release(ctx) == nil)
	}
	nightly("host-1")
	nightly("host-2") // a minute later
	server.expire(time.Hour)
	nightly("host-3") // the next night
	// Output:
	// host-1 works
	// released: true
	// host-2 skips: already started on host-1
	// host-3 works
	// released: true
}

// Inspect reports who holds a lock without acquiring it.
func ExampleLocker_Inspect() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	lock, err := locker.Acquire(ctx, "import", time.Minute, redislock.WithMetadata("worker-7, pid 4711"))
	if err != nil {
		panic(err)
	}
	info, err := locker.Inspect(ctx, "import")
	if err != nil {
		panic(err)
	}
	fmt.Println("held:", info.Held, "by", info.Metadata)
	fmt.Println("by us:", info.Token == lock.Token(), "fence is ours:", info.Fence == lock.Fence())
	fmt.Println("lease left:", info.TTL > 0 && info.TTL <= time.Minute)

	_ = lock.Release(ctx)
	info, err = locker.Inspect(ctx, "import")
	fmt.Println("held:", info.Held, "error:", err)
	// Output:
	// held: true by worker-7, pid 4711
	// by us: true fence is ours: true
	// lease left: true
	// held: false error: <nil>
}

// When a lock is held elsewhere, the error describes its holder.
func ExampleError_holder() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()

	here := redislock.New(client, redislock.WithDefaults(redislock.WithMetadata("vm/3204")))
	if _, err := here.Acquire(ctx, "deploy", time.Minute); err != nil {
		panic(err)
	}
	there := redislock.New(client)
	err := there.WithLock(ctx, "deploy", time.Minute, func(context.Context, *redislock.Lock) error {
		panic("not reached")
	}, redislock.WithWait(0))
	fmt.Println("not run:", errors.Is(err, redislock.ErrNotRun), "not acquired:", errors.Is(err, redislock.ErrNotAcquired))

	var failed *redislock.Error
	if errors.As(err, &failed) {
		fmt.Println(failed.Op, failed.Key, "held by", failed.Holder.Metadata)
	}
	// Output:
	// not run: true not acquired: true
	// acquire lock:deploy held by vm/3204
}

// Acquire does not renew a lease by default. With a watchdog, the work may take
// longer than the TTL. It must still stop if the lock is lost.
func ExampleWithWatchdog() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	// The lease is renewed every 10 s, until Release.
	lock, err := locker.Acquire(ctx, "import", 30*time.Second, redislock.WithWatchdog())
	if err != nil {
		panic(err)
	}
	defer func() { fmt.Println("release:", lock.Release(context.WithoutCancel(ctx))) }()

	held, cancel := lock.Context(ctx)
	defer cancel()
	select {
	case <-time.After(10 * time.Millisecond): // the work
		fmt.Println("imported")
	case <-held.Done():
		fmt.Println("stopped:", context.Cause(held))
	}
	// Output:
	// imported
	// release: <nil>
}

// Extend resets the lease. If the lock is no longer held, Extend fails and does
// not recreate it.
func ExampleLock_Extend() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	lock, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}
	fmt.Println("extended:", lock.Extend(ctx, time.Hour) == nil)
	ttl, err := lock.TTL(ctx)
	fmt.Println("lease:", ttl.Round(time.Minute), err)

	server.expire(time.Hour)
	err = lock.Extend(ctx, time.Hour)
	fmt.Println("not held:", errors.Is(err, redislock.ErrNotHeld))
	fmt.Println("lost:", errors.Is(lock.Err(), redislock.ErrLost))
	fmt.Println("recreated:", server.Exists(lock.Key()))
	// Output:
	// extended: true
	// lease: 1h0m0s <nil>
	// not held: true
	// lost: true
	// recreated: false
}

// Release frees only the caller's own lock. ErrNotHeld means that the lock was
// already lost, so another process may have worked at the same time.
func ExampleLock_Release() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	slow, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}
	server.expire(time.Minute) // slow was paused past its lease
	quick, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}

	err = slow.Release(ctx)
	fmt.Println("slow lost the lock:", errors.Is(err, redislock.ErrNotHeld))
	fmt.Println("quick keeps the lock:", server.Exists(quick.Key()))
	fmt.Println("quick releases:", quick.Release(ctx) == nil)
	fmt.Println("already released:", errors.Is(quick.Release(ctx), redislock.ErrReleased))
	// Output:
	// slow lost the lock: true
	// quick keeps the lock: true
	// quick releases: true
	// already released: true
}

// Pass the lock's context to the work, so that it stops when the lock is lost.
func ExampleLock_Context() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	lock, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}
	held, cancel := lock.Context(ctx)
	defer cancel()

	server.Del(lock.Key())            // simulate a manual deletion
	_ = lock.Extend(ctx, time.Minute) // detects the loss
	<-held.Done()
	fmt.Println(held.Err())
	fmt.Println(context.Cause(held))
	fmt.Println("parent:", ctx.Err())
	fmt.Println(errors.Is(context.Cause(held), redislock.ErrLost))
	// Output:
	// context canceled
	// redislock: hold "lock:import": lock was lost: the key does not hold its token any more
	// parent: <nil>
	// true
}

// Use Done in a select statement, and then Err to distinguish a release from a
// loss.
func ExampleLock_Done() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	watch := func(lock *redislock.Lock) {
		select {
		case <-lock.Done():
			fmt.Println("released:", errors.Is(lock.Err(), redislock.ErrReleased),
				"lost:", errors.Is(lock.Err(), redislock.ErrLost))
		default:
			fmt.Println("held:", lock.Until().After(time.Now()))
		}
	}
	lock, err := locker.Acquire(ctx, "a", time.Minute)
	if err != nil {
		panic(err)
	}
	watch(lock)
	_ = lock.Release(ctx)
	watch(lock)

	lock, err = locker.Acquire(ctx, "b", time.Minute)
	if err != nil {
		panic(err)
	}
	server.Del(lock.Key())
	_ = lock.Release(ctx)
	watch(lock)
	// Output:
	// held: true
	// released: true lost: false
	// released: false lost: true
}

var errStaleFence = errors.New("stale fencing token")

// fencedLedger is a resource that remembers the highest fence it has seen.
type fencedLedger struct {
	mu    sync.Mutex
	fence int64
	value string
}

// write checks the fence and stores the value atomically, so that a newer
// holder cannot write in between.
func (l *fencedLedger) write(value string, fence int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if fence < l.fence {
		return errStaleFence
	}
	l.value, l.fence = value, fence
	return nil
}

// A process that is paused past its lease may wake up and write before it
// notices the loss. No lock can prevent that write, but the resource can, by
// rejecting any fencing token below the highest it has seen.
func ExampleLock_Fence() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)
	var resource fencedLedger

	paused, err := locker.Acquire(ctx, "account:7", time.Minute)
	if err != nil {
		panic(err)
	}
	server.expire(time.Minute)
	next, err := locker.Acquire(ctx, "account:7", time.Minute)
	if err != nil {
		panic(err)
	}
	fmt.Println("next holder writes:", resource.write("new", next.Fence()))
	fmt.Println("paused holder writes:", resource.write("old", paused.Fence()))
	fmt.Println("value:", resource.value)
	// Output:
	// next holder writes: <nil>
	// paused holder writes: stale fencing token
	// value: new
}

// This Locker uses a custom key prefix and sends its warnings to a logger.
func ExampleNew() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	written := make(lineWriter, 1)
	logger := slog.New(slog.NewTextHandler(written, &slog.HandlerOptions{ReplaceAttr: dropVolatile}))

	locker := redislock.New(client,
		redislock.WithPrefix("shop:lock:"),
		redislock.WithFenceRetention(time.Minute), // order names are rarely reused
		redislock.WithLogger(logger))

	lock, err := locker.Acquire(ctx, "order:42", time.Minute)
	if err != nil {
		panic(err)
	}
	fmt.Println(lock.Key())
	server.Del(lock.Key())
	_ = lock.Extend(ctx, time.Minute)
	fmt.Print(<-written)
	// Output:
	// shop:lock:order:42
	// level=WARN msg="redislock: lock lost" key=shop:lock:order:42 error="redislock: hold \"shop:lock:order:42\": lock was lost: the key does not hold its token any more"
}

// lineWriter is an io.Writer that sends each log line to a channel.
type lineWriter chan string

func (l lineWriter) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// lockMetrics stands in for the instruments of a metrics library.
type lockMetrics struct{ held, refused, lost atomic.Int64 }

// observe counts held locks, failed acquisitions and lost locks.
func (m *lockMetrics) observe(_ context.Context, e redislock.Event) {
	switch e.Kind {
	case redislock.EventAcquired:
		m.held.Add(1)
	case redislock.EventRefused:
		m.refused.Add(1)
	case redislock.EventReleased:
		m.held.Add(-1)
	case redislock.EventNotHeld, redislock.EventLost, redislock.EventRevoked:
		m.held.Add(-1)
		m.lost.Add(1)
	}
}

// await waits until the counter is nonzero. An event usually arrives before its
// call returns, but may be late on a stalled machine.
func await(event *atomic.Int64) {
	for event.Load() == 0 {
		time.Sleep(time.Millisecond)
	}
}

// An observer can maintain metrics. Every lock has exactly one final event, so
// the count of held locks stays accurate.
func ExampleWithObserver() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()

	var metrics lockMetrics
	locker := redislock.New(client, redislock.WithObserver(metrics.observe))

	lock, err := locker.Acquire(ctx, "report", time.Minute)
	if err != nil {
		panic(err)
	}
	_, _ = locker.TryAcquire(ctx, "report", time.Minute)
	await(&metrics.refused)
	fmt.Println("held:", metrics.held.Load(), "refused:", metrics.refused.Load())
	server.Del(lock.Key())
	_ = lock.Release(ctx)
	await(&metrics.lost)
	fmt.Println("held:", metrics.held.Load(), "lost:", metrics.lost.Load())
	// Output:
	// held: 1 refused: 1
	// held: 0 lost: 1
}

// A quorum of three independent primaries tolerates the failure of one, but not
// of two.
func ExampleNewQuorum() {
	var clients []redislock.Client
	var servers []exampleServer
	for range 3 {
		client, server := exampleRedis()
		defer server.Close()
		defer client.Close()
		clients, servers = append(clients, client), append(servers, server)
	}
	ctx := context.Background()
	locker, err := redislock.NewQuorum(clients, redislock.WithNodeTimeout(time.Second))
	if err != nil {
		panic(err)
	}
	servers[0].Close()
	lock, err := locker.TryAcquire(ctx, "report", time.Minute)
	if err != nil {
		panic(err)
	}
	_, err = locker.TryAcquire(ctx, "report", time.Minute)
	fmt.Println("held elsewhere:", errors.Is(err, redislock.ErrNotAcquired))
	fmt.Println("released:", lock.Release(ctx))

	servers[1].Close()
	_, err = locker.TryAcquire(ctx, "report", time.Minute)
	fmt.Println("held elsewhere:", errors.Is(err, redislock.ErrNotAcquired))
	fmt.Println("outage:", err != nil)
	// Output:
	// held elsewhere: true
	// released: <nil>
	// held elsewhere: false
	// outage: true
}

func ExampleNewQuorum_clients() {
	var clients []redislock.Client
	for _, addr := range []string{"redis1:6379", "redis2:6379", "redis3:6379"} {
		clients = append(clients, redis.NewClient(&redis.Options{
			Addr:          addr,
			DialerRetries: 1,
			DialTimeout:   time.Second,
		}))
	}
	locker, err := redislock.NewQuorum(clients)
	if err != nil {
		panic(err)
	}
	_, err = locker.Inspect(context.Background(), "report")
	fmt.Println(err)
}

// dropVolatile drops the log attributes that vary between runs.
func dropVolatile(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case slog.TimeKey, "token", "fence":
		return slog.Attr{}
	}
	return a
}

// An Error names the operation and the key, both in its text and as fields.
func ExampleError() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	_, err := server.Lpush("lock:report", "not a lock")
	if err != nil {
		panic(err)
	}
	_, err = locker.TryAcquire(ctx, "report", time.Millisecond)
	fmt.Println(err)

	var failure *redislock.Error
	if errors.As(err, &failure) {
		fmt.Println(failure.Op, failure.Key, errors.Is(err, redislock.ErrInvalidTTL))
	}
	_, err = locker.TryAcquire(ctx, "report", time.Minute)
	fmt.Println("contention:", errors.Is(err, redislock.ErrNotAcquired), "error:", err != nil)
	// Output:
	// redislock: acquire "lock:report": invalid TTL: 1ms is below 10ms
	// acquire lock:report true
	// contention: false error: true
}

// Revoke lets an operator stop a job that runs under WithLock. The name stays
// taken until the job returns or its lease ends.
func ExampleLocker_Revoke() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	started, stopped := make(chan struct{}), make(chan error)
	go func() {
		stopped <- locker.WithLock(ctx, "report", 30*time.Second, func(ctx context.Context, _ *redislock.Lock) error {
			close(started)
			<-ctx.Done()
			return context.Cause(ctx)
		}, redislock.WithMetadata("vm-7"))
	}()
	<-started

	had, err := locker.Revoke(ctx, "report")
	if err != nil {
		fmt.Println("revoke failed:", err)
		return
	}
	fmt.Println("revoked from", had.Metadata)
	fmt.Println("the job lost the lock:", errors.Is(<-stopped, redislock.ErrLost))
	// Output:
	// revoked from vm-7
	// the job lost the lock: true
}

// printOrders prints the holder of each locked order.
func printOrders(ctx context.Context, locker *redislock.Locker) error {
	for info, err := range locker.List(ctx, "order:*") {
		if err != nil {
			return err // an error ends the sequence
		}
		fmt.Printf("%s: held by %q, %d waiting\n", info.Name, info.Metadata, info.Waiters)
	}
	return nil
}

func ExampleLocker_List() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	// Each order has its own name, so keep fencing records only briefly.
	locker := redislock.New(client, redislock.WithFenceRetention(time.Minute))

	for _, name := range []string{"order:42", "report"} {
		lock, err := locker.TryAcquire(ctx, name, time.Minute, redislock.WithMetadata("vm-7"))
		if err != nil {
			panic(err)
		}
		defer lock.Release(context.WithoutCancel(ctx))
	}
	if err := printOrders(ctx, locker); err != nil {
		panic(err)
	}
	// Output:
	// order:42: held by "vm-7", 0 waiting
}

// An acquisition fails unless enough replicas acknowledge it in time.
func ExampleWithReplicas() {
	client, server := exampleRedis() // this server has no replicas
	defer server.Close()
	defer client.Close()
	locker := redislock.New(client, redislock.WithReplicas(1, 100*time.Millisecond))

	_, err := locker.TryAcquire(context.Background(), "report", time.Minute)
	fmt.Println("not replicated:", errors.Is(err, redislock.ErrNotReplicated))
	// Output:
	// not replicated: true
}

// Any number of readers can hold a shared lock, while a writer needs the name
// to itself.
func ExampleWithShared() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	for _, reader := range []string{"web-1", "web-2"} {
		lock, err := locker.Acquire(ctx, "catalog", time.Minute, redislock.WithShared())
		if err != nil {
			panic(err)
		}
		defer lock.Release(context.WithoutCancel(ctx))
		fmt.Println(reader, "is reading")
	}

	_, err := locker.TryAcquire(ctx, "catalog", time.Minute)
	fmt.Println("the writer must wait:", errors.Is(err, redislock.ErrNotAcquired))
	// Output:
	// web-1 is reading
	// web-2 is reading
	// the writer must wait: true
}

// WithLimit turns a name into a semaphore. Here at most two exports run at
// once, across all processes.
func ExampleWithLimit() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)
	limit := redislock.WithLimit(2)

	first, err := locker.Acquire(ctx, "exports", time.Minute, limit)
	if err != nil {
		panic(err)
	}
	second, err := locker.Acquire(ctx, "exports", time.Minute, limit)
	if err != nil {
		panic(err)
	}
	defer second.Release(context.WithoutCancel(ctx))

	_, err = locker.TryAcquire(ctx, "exports", time.Minute, limit)
	fmt.Println("no permit left:", errors.Is(err, redislock.ErrNotAcquired))

	if err := first.Release(ctx); err != nil {
		panic(err)
	}
	third, err := locker.TryAcquire(ctx, "exports", time.Minute, limit)
	if err != nil {
		panic(err)
	}
	defer third.Release(context.WithoutCancel(ctx))
	fmt.Println("acquired the released permit")
	// Output:
	// no permit left: true
	// acquired the released permit
}

// A message queue may deliver a job twice. With WithNewToken, only the first
// worker to resume the job's lock gets it.
func ExampleWithNewToken() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	producer, err := locker.Acquire(ctx, "import", time.Minute)
	if err != nil {
		panic(err)
	}
	token := producer.Detach() // send the token with the job

	lock, err := locker.Resume(ctx, "import", token, time.Minute, redislock.WithNewToken())
	if err != nil {
		panic(err)
	}
	defer lock.Release(context.WithoutCancel(ctx))
	fmt.Println("newer fence:", lock.Fence() > producer.Fence())

	_, err = locker.Resume(ctx, "import", token, time.Minute, redislock.WithNewToken())
	fmt.Println("duplicate rejected:", errors.Is(err, redislock.ErrNotHeld))
	// Output:
	// newer fence: true
	// duplicate rejected: true
}

// A canceled call may leave its release running in the background. During
// shutdown, call Drain before closing the client so that the release finishes.
func ExampleLocker_Drain() {
	client, server := exampleRedis()
	defer server.Close()
	defer client.Close()
	ctx := context.Background()
	locker := redislock.New(client)

	ctx, stop := context.WithCancel(ctx) // in your program: signal.NotifyContext
	defer stop()
	err := locker.WithLock(ctx, "report", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
		stop() // simulate SIGTERM
		<-ctx.Done()
		return ctx.Err()
	})
	fmt.Println("interrupted:", errors.Is(err, context.Canceled))

	// ctx is done, so Drain needs a context of its own.
	shutdown, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := locker.Drain(shutdown); err != nil {
		fmt.Println("some locks may stay until they expire:", err)
	}
	fmt.Println("still locked:", server.Exists("lock:report"))
	// Output:
	// interrupted: true
	// still locked: false
}
