package integration_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// envService makes the test binary run quorumService. Its value lists the servers.
const envService = "REDISLOCK_TEST_SERVICE"

func init() {
	if addrs := os.Getenv(envService); addrs != "" {
		quorumService(strings.Fields(addrs))
		os.Exit(0)
	}
}

// quorumService keeps one lock for longer than its TTL. Meanwhile, its workers try
// free names, complete ticks and take turns on a hot name. It prints every error.
func quorumService(addrs []string) {
	const ttl = 9 * time.Second
	report := func(ran bool, err error) {
		if !ran || err != nil {
			fmt.Println("ran:", ran, "error:", err)
		}
	}
	var lockers [2]*redislock.Locker
	for i := range lockers {
		var clients []redislock.Client
		for _, addr := range addrs {
			clients = append(clients, redis.NewClient(&redis.Options{Addr: addr, TLSConfig: redisserver.ConfigFromEnv()}))
		}
		var err error
		lockers[i], err = redislock.NewQuorum(clients)
		report(true, err)
	}
	work := func(context.Context, *redislock.Lock) error {
		time.Sleep(time.Millisecond)
		return nil
	}
	report(lockers[0].TryWithLock(context.Background(), "long", ttl, func(ctx context.Context, _ *redislock.Lock) error {
		end := time.Now().Add(ttl + ttl/10)
		var workers sync.WaitGroup
		for i := range 6 {
			lk := lockers[i%len(lockers)]
			workers.Go(func() {
				for n := 0; time.Now().Before(end); n++ {
					report(lk.TryWithLock(ctx, fmt.Sprint("free:", i), ttl, work))
					report(lk.Once(ctx, fmt.Sprint("job:", i), time.Unix(int64(n), 0), ttl, work))
					report(true, lk.WithLock(ctx, "hot", ttl, work))
				}
			})
		}
		workers.Wait()
		return nil
	}))
	fmt.Println("done")
}

// A CPU quota of a quarter of a core stops a process for 75 of every 100 ms.
func TestServerQuorumServesThrottledProcess(t *testing.T) {
	t.Parallel()
	var addrs []string
	for _, s := range redisserver.StartMany(t, 3) {
		addrs = append(addrs, s.Addr())
	}
	var output bytes.Buffer
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), envService+"="+strings.Join(addrs, " "))
	cmd.Stdout, cmd.Stderr = &output, &output // with the default log
	service := redisserver.StartProgram(t, cmd)
	for {
		select {
		case <-service.Exited():
			require.Equal(t, "done\n", output.String())
			return
		case <-time.After(25 * time.Millisecond):
			service.Pause()
			time.Sleep(75 * time.Millisecond)
			service.Resume()
		}
	}
}
