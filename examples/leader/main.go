// Leader starts four processes that elect a leader. It then ends three terms in
// different ways, and another replica takes over each time.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/leader"
)

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	log.SetOutput(os.Stdout)
	addr := flag.String("redis", "", "Redis address (default embedded)")
	name := flag.String("replica", "", "run one replica with this name until a signal or the end of standard input")
	flag.Parse()
	if strings.ContainsAny(*addr, "/@") { // a dial error would print its password
		log.Fatal("-redis: want host:port, not a URL")
	}
	if *addr == "" {
		server := miniredis.NewMiniRedis()
		server.ClockTTL(true) // expire keys in real time
		check(server.Start())
		*addr = server.Addr()
	}
	client := redis.NewClient(&redis.Options{Addr: *addr})
	defer client.Close()
	locker := redislock.New(client, redislock.WithLogger(slog.Default()))
	if *name != "" {
		runReplica(locker, *name)
		return
	}
	demonstrate(locker, *addr)
}

// runReplica campaigns until it gets a signal.
func runReplica(locker *redislock.Locker, name string) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	go func() { // standard input closes when the parent dies
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	election := leader.New(locker, "leader", 2*time.Second, redislock.WithMetadata(name))
	err := election.Run(ctx, func(ctx context.Context, term int64) error {
		log.Printf("%s leads, term %d", name, term)
		<-ctx.Done() // a real leader would work here
		log.Printf("%s stops leading: %v", name, context.Cause(ctx))
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		check(err)
	}
}

func demonstrate(locker *redislock.Locker, addr string) {
	replicas := make(map[string]*exec.Cmd)
	for _, name := range []string{"replica-1", "replica-2", "replica-3", "replica-4"} {
		replicas[name] = start(name, addr)
	}
	current := nextLeader(locker, "")
	log.Printf("--- kill -9 %s: the others wait until its lease ends", current)
	check(replicas[current].Process.Kill())

	current = nextLeader(locker, current)
	log.Printf("--- SIGTERM to %s: it releases the lock", current)
	check(replicas[current].Process.Signal(syscall.SIGTERM))

	current = nextLeader(locker, current)
	log.Printf("--- revoke the lock of %s: it stops before the next one leads", current)
	_, err := locker.Revoke(context.Background(), "leader")
	check(err)

	current = nextLeader(locker, current)
	log.Print("--- shutting down")
	last := replicas[current]
	delete(replicas, current)
	for _, replica := range replicas {
		end(replica)
	}
	end(last)
}

// start runs this program again as a replica.
func start(name, addr string) *exec.Cmd {
	program, err := os.Executable()
	check(err)
	replica := exec.Command(program, "-replica", name, "-redis", addr)
	replica.Stdout, replica.Stderr = os.Stdout, os.Stderr
	_, err = replica.StdinPipe()
	check(err)
	check(replica.Start())
	return replica
}

func end(replica *exec.Cmd) {
	_ = replica.Process.Signal(syscall.SIGTERM) // it may have exited already
	_ = replica.Wait()
}

// nextLeader waits for a leader other than last and lets it lead for a second.
func nextLeader(locker *redislock.Locker, last string) string {
	for {
		info, err := locker.Inspect(context.Background(), "leader")
		check(err)
		if info.Held && info.Token != "" && info.Metadata != last {
			time.Sleep(time.Second)
			return info.Metadata
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
