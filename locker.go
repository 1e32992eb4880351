package redislock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/diagnose"
	"github.com/redislock/redislock/internal/dispatch"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/redlock"
	"github.com/redislock/redislock/internal/testhook"
	"github.com/redislock/redislock/internal/transport"
	"github.com/redislock/redislock/internal/waitq"
)

// Client is the part of a go-redis client that this package uses. *redis.Client
// implements it, including one made by redis.NewFailoverClient, and so does
// *redis.ClusterClient. The client belongs to the caller: this package never
// closes it, copies it or changes its options. If a cluster node stops
// responding, the package adds a hook to the client of that node, which affects
// only the package's own topology reloads.
type Client interface {
	Process(ctx context.Context, cmd redis.Cmder) error
	Pipeline() redis.Pipeliner
	Subscribe(ctx context.Context, channels ...string) *redis.PubSub
}

// A Locker acquires locks on one Redis or on a quorum. It is safe for
// concurrent use, and a process should share one, so that its goroutines wait
// in one local queue. Create it with [New] or [NewQuorum]. Its methods panic if
// the Locker is zero or the context is nil.
//
// A Locker needs no closing. It runs goroutines only while requests, cleanup or
// log and event delivery are in progress; a request may outlive its caller
// until the client times out. While there are waiters, and for a few seconds
// after, it keeps one subscription per server. While locks are held, it
// compares the wall clock with the monotonic clock once a second.
type Locker struct {
	naming  protocol.Naming
	backend backend.Backend
	opts    *options

	clocks   lease.Clocks
	renewals renewalTimers
	queues   waitq.Table
	handles  handleTable
	cuts     backend.Cuts
	pending  cleanup.Pending // releases; the backend counts the work that follows
	log      *dispatch.Logger

	deployment diagnose.Deployment
	fences     *diagnose.FenceMeter // nil if logging is off

	contendedSet atomic.Pointer[string] // see setAcquisition.firstStep
}

// New returns a Locker that uses client. It sends nothing to Redis. Create one
// Locker per process and share it.
//
// New panics if client is nil, a [redis.Ring] or a MultiDBClient (go-redis
// 9.24). Those clients move keys to another server when one fails, and would
// then grant a lock that is still held.
//
// The client may be wrapped, although that makes some requests slower. Requests
// go through the wrapper's Process and Pipeline methods, while a cluster's
// subscriptions go directly to its nodes. New treats wrappers as follows:
//
//   - A struct that embeds a client, directly or through an interface such as
//     [redis.UniversalClient], counts as that client.
//   - A struct with a [redis.ClusterClient] in a named field must forward
//     ForEachMaster, MasterForKey and ReloadState, or New panics.
//   - A client that is hidden in closures counts as a single server.
func New(client Client, opts ...Option) *Locker {
	if isNil(client) {
		panic("redislock: New(nil): a client is needed")
	}
	d, err := transport.Detect(client)
	if err != nil {
		panic(fmt.Sprintf("redislock: New(%T): the client is %s", client, err))
	}
	o := newOptions(opts)
	o.clustered = d.Cluster != nil
	lk := new(Locker)
	hooks := cleanup.Hooks{
		Started: lk.cleanupStarted, Undone: lk.cleanupReleased, Settled: lk.cleanupSettled,
		Freed: func(t *cleanup.Task) { lk.queues.RetryHead(t.Keys.Lock) },
	}
	single := backend.NewSingle(newEngine(d, client, o), o.config(), o.replicaTimeout, hooks)
	lk.deployment = diagnose.Deployment{
		Servers: []diagnose.Server{{Addr: addrOf(client), Client: client, Conn: single.Conn()}},
		Cluster: d.Cluster, Config: o.config(), Replicas: o.replicas, ReplicaTimeout: o.replicaTimeout,
	}
	lk.init(single, o)
	if testhook.Created != nil {
		testhook.Created(lk, 1)
	}
	return lk
}

// NewQuorum returns a Locker that holds a lock once a majority of the servers,
// floor(N/2)+1 of N, has granted it (Redlock). The servers must be independent
// primaries. Use three or five: two tolerate no failure, and four only one.
//
// A majority decides every result. The differences from one server are:
//
//   - Requests go to all servers at once and return when enough have replied.
//     A slow majority gets as long as one server would; see [WithNodeTimeout].
//     A server that stays silent is skipped, except for frequent probes.
//     If it keeps failing, the Locker warns and emits [EventServerFailing].
//   - Acquiring and Resume take up to two round trips, to record the fence on a
//     majority. Other requests take one, and a handoff to a waiter three. For
//     shortening a lease, see [Lock.Extend].
//   - If simultaneous TryAcquire calls split the votes, they vote again, so that
//     one of them wins.
//   - [ErrNotAcquired] means that the name is taken on so many servers that no
//     majority is possible. If the result depends on unresponsive servers, the
//     error names them instead, and Acquire waits for them.
//   - Waiters are served in order and woken by the release. Those without channel
//     permissions poll. To give them a chance, a name that stays contended is
//     briefly left free now and then.
//   - A renewal or Extend succeeds if a majority still holds the token, and then
//     retakes servers that have lost it. A lost majority is never restored.
//   - [WithShared] is supported, and [WithLimit] is not.
//
// A server that forgets a lock, through a restart that loses writes, eviction
// or FLUSHALL, can grant it again. If the holder had a bare majority, there are
// then two holders for up to one TTL. To prevent that, fsync every write, and
// keep a server that has lost its data down for the longest TTL. Fences grow as
// long as each server keeps its records or has a clock that is not behind the
// others.
//
// A restarted server gets the locks that it missed only at their next renewal, so
// let it run for the longest TTL before the next one stops. Add or remove one
// server per deploy.
//
// NewQuorum waits up to a second for the servers' run IDs (INFO server). It
// uses them to detect two addresses of one server. A silent server is asked
// again before its first vote. A server that rejects the password, has an invalid
// certificate or forbids INFO gets no vote until that is fixed. The Locker logs
// a warning about it.
//
// NewQuorum returns an error if such refusals leave no majority; if a server is
// listed twice; if clients is empty or contains nil, a [redis.Ring] or a
// [redis.ClusterClient], wrapped or not; and if [WithReplicas] or
// [WithStrictReplicas] is given.
func NewQuorum(clients []Client, opts ...Option) (*Locker, error) {
	if err := checkClients(clients); err != nil {
		return nil, fmt.Errorf("redislock: NewQuorum: %w", err)
	}
	o := newOptions(opts)
	if o.replicas > 0 {
		option := "WithReplicas"
		if o.strictReplicas {
			option = "WithStrictReplicas"
		}
		return nil, fmt.Errorf("redislock: NewQuorum: %s is for one primary; the servers of a quorum need no replicas", option)
	}
	o.quorum = true
	var subscribers []transport.Subscriber
	var servers []redlock.Server
	for _, client := range clients {
		d, _ := transport.Detect(client) // checked before
		subscribers = append(subscribers, client)
		servers = append(servers, redlock.Server{Addr: addrOf(client), Client: client, Conn: transport.NewConn(newEngine(d, client, o))})
	}
	lk := new(Locker)
	hooks := cleanup.Hooks{Started: lk.cleanupStarted, Undone: lk.cleanupReleased}
	q, err := redlock.New(servers, o.config(), o.nodeTimeout, hooks, quorumLog{o.log, o.observer})
	if err != nil {
		return nil, fmt.Errorf("redislock: NewQuorum: %w", err)
	}
	o.log.Wait(context.Background()) // a short job may exit before a warning is written
	lk.deployment = diagnose.Deployment{Config: o.config(), Quorum: true, NodeTimeout: o.nodeTimeout}
	for i, s := range servers {
		lk.deployment.Servers = append(lk.deployment.Servers, diagnose.Server{Addr: s.Addr, Client: clients[i], Conn: s.Conn})
	}
	lk.init(q, o)
	lk.queues.Inboxes.UseQuorum(subscribers)
	if testhook.Created != nil {
		testhook.Created(lk, len(clients))
	}
	return lk, nil
}

func checkClients(clients []Client) error {
	if len(clients) == 0 {
		return errors.New("a client is needed")
	}
	seen := make(map[any]int)
	for i, client := range clients {
		if isNil(client) {
			return fmt.Errorf("client %d is nil", i+1)
		}
		switch d, err := transport.Detect(client); {
		case err != nil:
			return fmt.Errorf("client %d is %w", i+1, err)
		case d.Cluster != nil:
			return fmt.Errorf("client %d is a *redis.ClusterClient or a wrapper of one; a quorum needs single primaries, which do not fail over", i+1)
		}
		if !reflect.ValueOf(client).Comparable() { // a wrapper may not be a valid map key
			continue
		}
		if first, twice := seen[client]; twice {
			return fmt.Errorf("clients %d and %d are the same", first, i+1)
		}
		seen[client] = i + 1
	}
	return nil
}

func isNil(client Client) bool {
	if client == nil {
		return true
	}
	v := reflect.ValueOf(client)
	return v.Kind() == reflect.Pointer && v.IsNil()
}

// addrOf returns the client's address for error messages, if it is known.
func addrOf(client Client) (addr string) {
	if c, ok := client.(interface{ Options() *redis.Options }); ok {
		// A mock may have the method only by embedding a nil client.
		failure.Recover(func() { addr = c.Options().Addr }, func(*failure.PanicError) {})
	}
	return addr
}

// newEngine returns the transport for client. Requests go through client itself,
// so that a wrapper sees them.
func newEngine(d transport.ClientInfo, client Client, o *options) transport.Engine {
	return transport.NewEngine(client, transport.Config{
		Cluster: d.Cluster, Single: d.Single,
		Replicas: o.replicas, ReplicaTimeout: o.replicaTimeout,
		Log: o.log,
	})
}

// init sets up the parts that are the same for every backend.
func (lk *Locker) init(b backend.Backend, opts *options) {
	lk.naming = protocol.Naming{Prefix: opts.prefix, Clustered: opts.clustered}
	lk.backend, lk.opts, lk.log = b, opts, opts.log
	lk.fences = diagnose.NewFenceMeter(opts.fenceRetention, opts.log)
	lk.queues.Poll, lk.queues.Clustered = opts.pollInterval, opts.clustered
	lk.queues.Inboxes.Config = waitq.Config{
		Prefix: opts.prefix, NodeFor: b.NodeFor, Received: lk.handlePush, Changed: lk.queues.Changed,
		Warn: opts.log.Warn, Polling: opts.observer.polling, Log: opts.log,
	}
}

// A Finding is a risk that [Locker.Check] found.
type Finding struct {
	// Server is the server's address. It is empty if a single client does not
	// reveal it, and "server N" for such a client in a quorum.
	Server string

	// Code identifies the risk. More codes may be added.
	//
	//	eviction     the maxmemory-policy can evict held locks
	//	polling      pushes do not work, so waiters poll and have no order
	//	permission   a command that only some features need is refused
	//	replica      the server accepts writes but is not the only primary
	//	partition    a primary that is cut off and replaced would keep its holders
	//	persistence  the server can lose writes in a crash or a restart
	//	latency      a round trip takes over half of an explicit node timeout
	//	unavailable  a server of a quorum cannot grant locks
	//	timeout      the timeouts of a Sentinel client can make it miss a failover
	//	unknown      Check is not allowed to test something, such as eviction
	Code string

	// Message describes the risk and what to change.
	Message string
}

// Check tests whether the deployment is fit for locks. On every primary that
// can hold the Locker's keys, it acquires, extends and releases a scratch lock,
// tries each command that the scripts use, publishes a message to itself and
// reads INFO.
//
// An error means that exclusive locks do not work on some primary, or on too
// many servers of a quorum, and names the cause. Findings are risks, and may
// accompany an error. A sound deployment has none. Check cannot detect every
// form of multi-primary replication, or a proxy that moves keys.
//
// On a quorum or with strict replicas, Check asks CONFIG GET how often an
// append-only file is synced. On any server that replays such a file as the
// default user, it asks ACL DRYRUN whether that user may write locks. A refusal
// is no finding, so run Check once as an administrator.
//
// Check takes about 20 to 30 round trips, and returns within 50 ms of the end of ctx.
// It emits no events and deletes its keys. If it is interrupted, they soon
// expire.
func (lk *Locker) Check(ctx context.Context) ([]Finding, error) {
	found, err := lk.deployment.Check(ctx)
	var findings []Finding
	for _, f := range found {
		findings = append(findings, Finding(f))
	}
	if err != nil {
		return findings, &Error{Op: opCheck, Key: lk.opts.prefix, Err: err}
	}
	return findings, nil
}

// Drain waits for the work that earlier calls have left to the background:
// their releases, and the removal of what a failed acquisition may have left in
// Redis. If ctx ends first, it returns an error that matches ctx.Err(). Drain
// closes nothing and releases no held lock.
//
// That work may find a lost lock, so Drain then gives the observer and the logger
// up to 250 ms each to catch up.
//
// Call it during shutdown, after the last lock call has returned and before
// closing the client. A canceled call returns within 50 ms, which may be too
// soon for a distant or slow Redis, and a quorum release returns before the
// slowest server has replied. Give ctx a timeout: cleanup on an unreachable
// server can be retried for minutes, or for the lock's TTL if that is longer.
//
// Drain also returns nil if the work had to be abandoned, as on a closed client.
// A request that got no reply may still reach Redis after the process has
// exited. A lock that it takes expires with its TTL.
//
// On a quorum, Drain succeeds once that work is done on a majority of the
// servers. It then waits up to a second for the others.
func (lk *Locker) Drain(ctx context.Context) error {
	err := lk.pending.Drain(ctx)
	if err == nil {
		err = lk.backend.Drain(ctx)
	}
	if o := lk.opts.observer; o != nil {
		o.Wait(ctx)
	}
	lk.log.Wait(ctx)
	if err != nil {
		return &Error{Op: opDrain, Key: lk.opts.prefix, Err: failure.ContextError(ctx)}
	}
	return nil
}

// awaitToken is like Drain for one token. What has not finished when ctx ends
// continues in the background.
func (lk *Locker) awaitToken(ctx context.Context, token string) {
	_ = lk.pending.Wait(ctx, token)
	lk.backend.Await(ctx, token)
}

// MaxName is the maximum length of a lock name in bytes, without the prefix.
// A longer name returns [ErrInvalidName].
const MaxName = 1 << 20

// checkLength rejects a name or pattern of more than limit bytes.
func checkLength(s string, limit int) error {
	if len(s) > limit {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrInvalidName, len(s), limit)
	}
	return nil
}

// keysFor validates name and returns its keys.
func (lk *Locker) keysFor(name string) (protocol.Keys, error) {
	if err := checkLength(name, MaxName); err != nil {
		return protocol.Keys{Lock: lk.naming.KeyOf(name)}, err
	}
	keys, err := lk.naming.KeysFor(name)
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrInvalidName, err)
	}
	return keys, err
}

// cleanupStarted logs the reason for a cleanup task.
func (lk *Locker) cleanupStarted(t *cleanup.Task) {
	lk.log.Debug("redislock: cleaning up", "key", t.Keys.Lock, "token", shortToken(t.Token.Text), "reason", string(t.Reason))
}

// cleanupReleased reports that cleanup released an orphaned lock.
func (lk *Locker) cleanupReleased(t *cleanup.Task) {
	lk.opts.observer.undone(t.Ctx, lk.opts.prefix, t.Keys.Lock, t.Token.Text)
}

// cleanupSettled records that cleanup has removed a token from Redis.
func (lk *Locker) cleanupSettled(t *cleanup.Task) {
	for _, l := range lk.handles.Of(t.Token.Text, nil) {
		l.apply(onSettle, nil)
	}
}

// handlePush handles a message from an inbox: a grant, or a prompt to check
// Redis.
func (lk *Locker) handlePush(payload string) {
	token, g, ok := waitq.ParseGrant(payload)
	if !ok {
		return
	}
	if delivered := lk.queues.Pushed(token, g); !delivered && g.PromptsHolder() {
		lk.promptToken(token)
	}
}

// noteHeld informs the local queue of a lock that was acquired without it.
func (lk *Locker) noteHeld(l *Lock) {
	if l.spec.Keys.Shared {
		return // it hands nothing off
	}
	lk.queues.Held(l.spec.Keys.Lock, l.spec.Token.Text)
	l.wakeIfEnded()
}
