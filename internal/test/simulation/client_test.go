package simulation

import (
	"context"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/test/clienthook"
)

func (p *process) newLocker(r rng) *redislock.Locker {
	var opts []redislock.Option
	if d := p.world.plan.OutageWait; d > 0 {
		opts = append(opts, redislock.WithOutageWait(d))
	}
	if p.world.plan.Deployment == cluster {
		return redislock.New(p.newClusterClient(r), opts...)
	}
	var clients []redislock.Client
	for i := range p.links {
		clients = append(clients, p.addClient(redis.NewClient(p.clientOptions(i, r))))
	}
	if len(clients) == 1 {
		return redislock.New(clients[0], opts...)
	}
	if p.world.plan.Kind == mapWorld {
		opts = append(opts, redislock.WithLogger(slog.New(mapLog{slog.DiscardHandler, p})))
	}
	locker, err := redislock.NewQuorum(clients, opts...)
	if err != nil {
		panic(err)
	}
	return locker
}

// addClient installs the hooks that the plan needs, and closes client with p.
// Some plans need none, which covers the paths for clients without hooks.
func (p *process) addClient(client redis.UniversalClient) redislock.Client {
	if slices.ContainsFunc(p.world.plan.Faults, func(f fault) bool { return f.Kind == faultPanic }) {
		client.AddHook(clienthook.Around(p.panicAround))
	}
	if p.world.plan.Hooks {
		client.AddHook(clienthook.PrefixKeys(hookPrefix))
	}
	p.clients = append(p.clients, client)
	return client
}

func (p *process) newClusterClient(r rng) redislock.Client {
	o := p.clientOptions(0, r)
	client := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: []string{address(0), address(1), address(2)}, Dialer: o.Dialer,
		DisableIdentity: o.DisableIdentity, Protocol: o.Protocol, ContextTimeoutEnabled: o.ContextTimeoutEnabled,
		MaxRetries: o.MaxRetries, PoolSize: o.PoolSize, ReadBufferSize: o.ReadBufferSize, WriteBufferSize: o.WriteBufferSize,
		MaintNotificationsConfig: o.MaintNotificationsConfig,
	})
	// The first request loads the command table under a mutex. Another request
	// that waited for that mutex would stop the bubble's clock.
	if err := client.Ping(context.Background()).Err(); err != nil {
		panic(err)
	}
	return p.addClient(client)
}

func (p *process) clientOptions(server int, r rng) *redis.Options {
	return &redis.Options{
		Addr:                     address(server),
		Dialer:                   p.dial,
		DisableIdentity:          true,
		Protocol:                 pick(r, 2, 3),
		ContextTimeoutEnabled:    r.chance(0.5),
		MaxRetries:               pick(r, -1, 0, 1),
		PoolSize:                 100,
		ReadBufferSize:           4 << 10,
		WriteBufferSize:          64 << 10, // a batch is one write
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
}

func (p *process) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	p.dials.Add(1)
	for i, l := range p.links {
		if addr == address(i) {
			return l.dial(ctx, network, addr)
		}
	}
	panic("no server at " + addr)
}

// forgetConnections fills the pools, as the application's own commands would,
// and has a gateway forget every connection. Then it makes a first request.
func (p *process) forgetConnections(f *fault) {
	var wg sync.WaitGroup
	for _, client := range p.clients {
		for range 1 + int(8*f.Strength) {
			wg.Go(func() { client.Exists(context.Background(), lockPrefix+busyName) })
		}
	}
	wg.Wait()
	for i, l := range p.links {
		if f.affects(i) {
			l.net.Forget()
		}
	}
	if p.plan.Role != ticksRole {
		p.newWorker(p.id+".first").steadyCall(request{names: []string{secondName}, ttl: p.plan.TTL}, deadlineLimit)
	}
}

// clocksOf returns the clocks that lk uses to expire its leases.
func clocksOf(lk *redislock.Locker) *lease.Clocks {
	return (*lease.Clocks)(reflect.ValueOf(lk).Elem().FieldByName("clocks").Addr().UnsafePointer())
}
