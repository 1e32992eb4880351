package redislock_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// The benchmarks start their own redis-server. Lockers with separate clients
// simulate separate processes.
//
//	go test -run '^$' -bench . -benchtime 3s .

func benchLockers(b *testing.B, server *redisserver.Server, n int) []*redislock.Locker {
	lockers := make([]*redislock.Locker, n)
	for i := range lockers {
		lockers[i] = redislock.New(server.Client(b))
	}
	return lockers
}

// scriptCalls returns the number of scripts that the server has run.
func scriptCalls(b *testing.B, client *redis.Client) (calls int) {
	stats, err := client.Info(b.Context(), "commandstats").Result()
	if err != nil {
		b.Fatal(err)
	}
	for line := range strings.Lines(stats) {
		var n int
		for _, command := range []string{"eval", "evalsha"} {
			if _, err := fmt.Sscanf(line, "cmdstat_"+command+":calls=%d", &n); err == nil {
				calls += n
			}
		}
	}
	return calls
}

// baselineRelease is the release script of the baseline, a plain SET NX PX
// lock.
var baselineRelease = redis.NewScript(`if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0`)

func lockByHand(b *testing.B, client *redis.Client, key string) {
	token := uuid.NewString()
	if ok, err := client.SetNX(context.Background(), key, token, time.Minute).Result(); err != nil || !ok {
		b.Error(ok, err)
	}
	if n, err := baselineRelease.Run(context.Background(), client, []string{key}, token).Int(); err != nil || n != 1 {
		b.Error(n, err)
	}
}

func lockAndRelease(ctx context.Context, b *testing.B, lk *redislock.Locker, name string) {
	lock, err := lk.Acquire(ctx, name, time.Minute)
	if err != nil {
		b.Error(err)
		return
	}
	if err := lock.Release(ctx); err != nil {
		b.Error(err)
	}
}

// BenchmarkUncontended acquires and releases a free lock.
func BenchmarkUncontended(b *testing.B) {
	server := redisserver.Start(b)
	cancelable, cancel := context.WithCancel(context.Background())
	defer cancel()
	client := server.Client(b)
	lk := redislock.New(client)
	obeying := redislock.New(server.Client(b, func(o *redis.Options) { o.ContextTimeoutEnabled = true }))
	observed := redislock.New(server.Client(b), redislock.WithObserver(func(context.Context, redislock.Event) {}))
	withLock := func(lk *redislock.Locker) {
		err := lk.WithLock(cancelable, "a", time.Minute, func(context.Context, *redislock.Lock) error { return nil })
		if err != nil {
			b.Error(err)
		}
	}
	for name, cycle := range map[string]func(){
		"by-hand":        func() { lockByHand(b, client, "lock:a") },
		"background-ctx": func() { lockAndRelease(context.Background(), b, lk, "a") },
		"ending-ctx":     func() { lockAndRelease(cancelable, b, lk, "a") },
		"with-lock":      func() { withLock(lk) },
		"observed":       func() { lockAndRelease(cancelable, b, observed, "a") }, // compare with ending-ctx

		// The client has ContextTimeoutEnabled.
		"ending-ctx-obeyed": func() { lockAndRelease(cancelable, b, obeying, "a") },
		"with-lock-obeyed":  func() { withLock(obeying) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				cycle()
			}
		})
	}
}

// BenchmarkSeveralNames compares AcquireAll with locking free names one by one.
func BenchmarkSeveralNames(b *testing.B) {
	server := redisserver.Start(b)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	lk := redislock.New(server.Client(b))
	for _, n := range []int{1, 2, 3, 10} {
		var names []string
		for i := range n {
			names = append(names, fmt.Sprint(i))
		}
		b.Run(fmt.Sprintf("names=%d/together", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				locks, err := lk.AcquireAll(ctx, names, time.Minute)
				if err != nil {
					b.Fatal(err)
				}
				if err := locks.Release(ctx); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run(fmt.Sprintf("names=%d/one-by-one", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				for _, name := range names {
					lockAndRelease(ctx, b, lk, name)
				}
			}
		})
	}
}

// BenchmarkBesideByHand compares the library with a plain SET NX lock and with
// direct calls of its scripts, which isolates the time spent in Redis. One
// operation is a round of each variant.
func BenchmarkBesideByHand(b *testing.B) {
	const cycles = 50 // per variant and round
	server := redisserver.Start(b)
	cancelable, cancel := context.WithCancel(context.Background())
	defer cancel()
	client := server.Client(b)
	lk := redislock.New(client)
	ways := []struct {
		name  string
		cycle func()
		took  []time.Duration
	}{
		{name: "by-hand", cycle: func() { lockByHand(b, client, "by-hand") }},
		{name: "scripts-by-hand", cycle: scriptsByHand(b, server)},
		{name: "background-ctx", cycle: func() { lockAndRelease(context.Background(), b, lk, "a") }},
		{name: "ending-ctx", cycle: func() { lockAndRelease(cancelable, b, lk, "a") }},
	}
	for b.Loop() {
		for i := range ways {
			start := time.Now()
			for range cycles {
				ways[i].cycle()
			}
			ways[i].took = append(ways[i].took, time.Since(start)/cycles)
		}
	}
	byHand := quantile(ways[0].took, 0.5)
	b.ReportMetric(float64(byHand)/1e3, "µs/by-hand-cycle")
	for _, way := range ways[1:] {
		b.ReportMetric(float64(quantile(way.took, 0.5))/float64(byHand), way.name+"-ratio")
	}
}

// scriptsByHand returns a function that replays the commands of an acquisition
// and a release with a new token, without parsing the replies.
func scriptsByHand(b *testing.B, server *redisserver.Server) (cycle func()) {
	var log commandLog
	client := server.Client(b)
	client.AddHook(&log)
	lock, err := redislock.New(client).Acquire(context.Background(), "scripts", time.Minute)
	if err != nil {
		b.Fatal(err)
	}
	token := lock.Token()
	if err := lock.Release(context.Background()); err != nil {
		b.Fatal(err)
	}
	lines := slices.DeleteFunc(log.lines, func(line []any) bool { return line[0] != "evalsha" }) // drop the initial EVALs
	if len(lines) != 2 {
		b.Fatal(lines)
	}
	client = server.Client(b)
	return func() {
		again := uuid.NewString()
		for _, line := range lines {
			args := slices.Clone(line)
			for i := range args {
				if args[i] == token {
					args[i] = again
				}
			}
			cmd := redis.NewCmd(context.Background(), args...)
			if err := client.Process(context.Background(), cmd); err != nil {
				b.Error(err)
			}
		}
	}
}

// commandLog is a hook that records commands.
type commandLog struct {
	fakeredis.NopHook
	lines [][]any
}

func (l *commandLog) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		l.lines = append(l.lines, cmd.Args())
		return next(ctx, cmd)
	}
}

// BenchmarkSeparateNames compares the library with a plain SET NX lock when
// each goroutine locks its own name. One operation is a round of each variant.
func BenchmarkSeparateNames(b *testing.B) {
	const rounds = 20 // cycles per goroutine before switching variants
	for _, goroutines := range []int{1, 8, 64, 256} {
		b.Run(fmt.Sprint(goroutines), func(b *testing.B) {
			server := redisserver.Start(b)
			client, lk := server.Client(b), redislock.New(server.Client(b))
			var ours, byHand []time.Duration
			for b.Loop() {
				ours = append(ours, timeParallel(goroutines, rounds, func(name string) {
					lockAndRelease(context.Background(), b, lk, name)
				}))
				byHand = append(byHand, timeParallel(goroutines, rounds, func(name string) {
					lockByHand(b, client, "by-hand:"+name)
				}))
			}
			o, h := quantile(ours, 0.5), quantile(byHand, 0.5)
			b.ReportMetric(float64(o)/1e3/float64(rounds*goroutines), "µs/cycle")
			b.ReportMetric(float64(h)/1e3/float64(rounds*goroutines), "µs/by-hand-cycle")
			b.ReportMetric(float64(o)/float64(h), "ratio")
		})
	}
}

// timeParallel calls f repeatedly in goroutines that each have their own name,
// and returns the total time.
func timeParallel(goroutines, rounds int, f func(name string)) time.Duration {
	var wg sync.WaitGroup
	start := time.Now()
	for g := range goroutines {
		wg.Go(func() {
			for range rounds {
				f(strconv.Itoa(g))
			}
		})
	}
	wg.Wait()
	return time.Since(start)
}

// BenchmarkHotName contends for one name with an empty critical section. It
// reports commands per section and Jain's fairness index over goroutines and
// processes, where 1 means equal shares.
func BenchmarkHotName(b *testing.B) {
	for _, shape := range []struct{ processes, goroutines int }{{1, 1}, {1, 2}, {1, 8}, {1, 64}, {1, 256}, {2, 1}, {8, 8}} {
		b.Run(fmt.Sprintf("%dx%d", shape.processes, shape.goroutines), func(b *testing.B) {
			server := redisserver.Start(b)
			admin := server.Client(b)
			counts := make([][]float64, shape.processes)
			before := scriptCalls(b, admin)
			start := time.Now()
			sections := takeTurns(b, benchLockers(b, server, shape.processes), counts, shape.goroutines)
			b.ReportMetric(float64(scriptCalls(b, admin)-before)/sections, "commands/section")
			b.ReportMetric(sections/time.Since(start).Seconds(), "sections/s")
			all := slices.Concat(counts...)
			b.ReportMetric(jain(all), "jain-goroutines")
			b.ReportMetric(jain(sums(counts)), "jain-processes")
		})
	}
}

// takeTurns runs at least b.N sections, and counts those of each goroutine.
func takeTurns(b *testing.B, lockers []*redislock.Locker, counts [][]float64, goroutines int) (sections float64) {
	var wg sync.WaitGroup
	inside, done := 0, 0
	b.ResetTimer()
	for p, locker := range lockers {
		counts[p] = make([]float64, goroutines)
		for g := range counts[p] {
			wg.Go(func() {
				for stop := false; !stop; {
					lock, err := locker.Acquire(context.Background(), "hot", 10*time.Second)
					if err != nil {
						b.Error(err)
						return
					}
					if inside++; inside != 1 {
						b.Error("two holders at once")
					}
					counts[p][g]++
					done++
					stop = done >= b.N
					inside--
					if err := lock.Release(context.Background()); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
	}
	wg.Wait()
	b.StopTimer()
	return float64(done)
}

func jain(counts []float64) float64 {
	var sum, squares float64
	for _, n := range counts {
		sum += n
		squares += n * n
	}
	return sum * sum / (squares * float64(len(counts)))
}

func sums(counts [][]float64) (out []float64) {
	for _, c := range counts {
		sum := 0.0
		for _, n := range c {
			sum += n
		}
		out = append(out, sum)
	}
	return out
}

// BenchmarkHandOver measures the time from calling Release in one process until
// Acquire returns in another. The interleaved baselines are LPUSH with BLPOP,
// the fastest way for Redis to wake a client, and a PING.
func BenchmarkHandOver(b *testing.B) {
	server := redisserver.Start(b)
	clients := []*redis.Client{server.Client(b), server.Client(b)}
	lockers := []*redislock.Locker{redislock.New(clients[0]), redislock.New(clients[1])}
	var lock, queue, ping []time.Duration
	held, err := lockers[0].Acquire(b.Context(), "hot", time.Minute)
	if err != nil {
		b.Fatal(err)
	}
	for i := 0; b.Loop(); i++ {
		var took time.Duration
		took, held = handOver(b, lockers[(i+1)%2], held)
		lock = append(lock, took)
		queue = append(queue, passToken(b, clients[i%2], clients[(i+1)%2]))
		start := time.Now()
		clients[0].Ping(context.Background())
		ping = append(ping, time.Since(start))
	}
	if err := held.Release(b.Context()); err != nil {
		b.Fatal(err)
	}
	for _, q := range []struct {
		name string
		at   float64
	}{{"median", 0.5}, {"p99", 0.99}} {
		l, t := quantile(lock, q.at), quantile(queue, q.at)
		b.ReportMetric(float64(l)/1e3, q.name+"-µs")
		b.ReportMetric(float64(t)/1e3, q.name+"-blpop-µs")
		b.ReportMetric(float64(l)/float64(t), q.name+"-ratio")
		b.ReportMetric(float64(quantile(ping, q.at))/1e3, q.name+"-ping-µs")
	}
}

func quantile(d []time.Duration, q float64) time.Duration {
	slices.Sort(d)
	return d[int(float64(len(d)-1)*q)]
}

func handOver(b *testing.B, to *redislock.Locker, held *redislock.Lock) (time.Duration, *redislock.Lock) {
	type arrival struct {
		at   time.Time
		lock *redislock.Lock
		err  error
	}
	arrived := make(chan arrival, 1)
	go func() {
		lock, err := to.Acquire(context.Background(), "hot", time.Minute)
		arrived <- arrival{time.Now(), lock, err}
	}()
	for waiting := 0; waiting == 0; {
		info, err := to.Inspect(b.Context(), "hot")
		if err != nil {
			b.Fatal(err)
		}
		waiting = info.Waiters
	}
	start := time.Now()
	if err := held.Release(context.Background()); err != nil {
		b.Fatal(err)
	}
	a := <-arrived
	if a.err != nil {
		b.Fatal(a.err)
	}
	return a.at.Sub(start), a.lock
}

func passToken(b *testing.B, from, to *redis.Client) time.Duration {
	arrived := make(chan time.Time, 1)
	go func() {
		to.BLPop(context.Background(), time.Minute, "token")
		arrived <- time.Now()
	}()
	for blocked := false; !blocked; {
		info, err := from.Info(b.Context(), "clients").Result()
		if err != nil {
			b.Fatal(err)
		}
		blocked = strings.Contains(info, "blocked_clients:1")
	}
	start := time.Now()
	from.LPush(context.Background(), "token", "x")
	return (<-arrived).Sub(start)
}
