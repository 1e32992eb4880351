package waitq

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

const (
	// inboxProbe is the idle time before a ping, and the timeout for the pong.
	// The health check in go-redis also pings, but ignores a missing pong.
	inboxProbe = 1500 * time.Millisecond
	// inboxLinger is how long the subscription outlives the last waiter.
	inboxLinger = 2 * time.Second
	// inboxRefused is how long waiters poll before a refused subscription is
	// tried again.
	inboxRefused = 30 * time.Second
	// inboxStable is how long a subscription must last to count as stable.
	inboxStable = time.Second
	// inboxGap is how long waiters rely on a lost subscription coming back.
	inboxGap = 100 * time.Millisecond
)

// Config configures the inboxes of a Locker.
type Config struct {
	Prefix string // of the channel names
	// NodeFor returns the server that owns key and a client that subscribes
	// there. The client is nil if the server is unknown.
	NodeFor func(key string) (addr string, on transport.Subscriber)
	// Received is called with each published message.
	Received func(payload string)
	// Changed is called when an inbox comes up or goes down.
	Changed func(in *Inbox, live bool)
	// Warn logs a warning.
	Warn func(message string, args ...any)
	// Polling is called with the reason for each warning. It must not block.
	Polling func(reason error)
	Log     transport.Log
}

// Inboxes holds a Locker's inboxes, one for each server on which it waits.
type Inboxes struct {
	Config
	group *Inbox // see UseQuorum

	mu       sync.Mutex
	byServer map[string]*Inbox
}

// Of returns the inbox on the server that owns key, or nil if that server is
// unknown.
func (ins *Inboxes) Of(key string) *Inbox {
	if ins.group != nil {
		return ins.group
	}
	server, on := ins.NodeFor(key)
	if on == nil {
		return nil
	}
	ins.mu.Lock()
	defer ins.mu.Unlock()
	in := ins.byServer[server]
	if in == nil {
		if ins.byServer == nil {
			ins.byServer = make(map[string]*Inbox)
		}
		in = newInbox(&ins.Config)
		ins.byServer[server] = in
	}
	in.setSubscriber(on)
	return in
}

// An Inbox is the channel on which one server publishes a Locker's grants. It
// is subscribed while there are waiters and briefly afterward. A nil *Inbox is
// never live.
type Inbox struct {
	ID      string // identifies the inbox in tickets; immutable
	Channel string // immutable

	config  *Config
	members []*Inbox // one for each node of a quorum; immutable

	live  atomic.Bool // Redis has confirmed the subscription; written under mu
	flaps atomic.Bool // shortLived > 1, for readers without mu

	mu        sync.Mutex
	client    transport.Subscriber
	users     int // queues that need the inbox
	idleSince time.Time
	running   bool      // a listener goroutine exists
	listener  int       // generation of that goroutine; older ones exit
	notBefore time.Time // earliest retry after a refusal
	warned    bool

	since      time.Time         // when Redis confirmed the subscription
	replacing  bool              // the subscription is misplaced and being replaced
	shortLived int               // consecutive short-lived subscriptions
	flapped    time.Time         // when the second of them ended
	backoff    transport.Backoff // between subscriptions
	problem    error             // why pushes do not work, if known
	gap        *time.Timer       // calls reportGap; nil if there is no gap to report
	placed     placement
}

func newInbox(config *Config) *Inbox {
	// The ID is part of every ticket, so it is 72 random bits rather than a
	// longer UUID.
	var random [9]byte
	_, _ = rand.Read(random[:]) // never fails
	id := base64.RawURLEncoding.EncodeToString(random[:])
	return &Inbox{config: config, ID: id, Channel: config.Prefix + "inbox:" + id}
}

// setSubscriber sets the client to subscribe with. A cluster creates a new
// client for a node that rejoins, which clears any earlier refusal.
func (in *Inbox) setSubscriber(on transport.Subscriber) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if was, ok := in.client.(*redis.Client); in.client == nil || ok && was != on { // other types may not be comparable
		in.client, in.notBefore = on, time.Time{}
		in.start()
	}
}

// Need records that a queue has started or stopped using the inbox.
func (in *Inbox) Need(waiting bool) {
	if in == nil || in.forward(func(m *Inbox) { m.Need(waiting) }) {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if !waiting {
		in.users--
		in.idleSince = time.Now()
		return
	}
	in.users++
	in.start()
}

// start starts a listener if one is needed. in.mu must be held.
func (in *Inbox) start() {
	if in.users > 0 && !in.running && !time.Now().Before(in.notBefore) {
		in.running = true
		in.listener++
		go in.listen(in.listener)
	}
}

// LiveID returns the inbox's ID if grants can arrive, and [protocol.NoInbox]
// otherwise.
func (in *Inbox) LiveID() string {
	if in == nil || !in.isLive() {
		return protocol.NoInbox
	}
	return in.ID
}

// idle reports whether a listener should exit because it has been replaced or
// the inbox has gone unused.
func (in *Inbox) idle(listener int) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.listener != listener {
		return true
	}
	if in.users > 0 || time.Since(in.idleSince) < inboxLinger {
		return false
	}
	in.running, in.replacing = false, false
	in.live.Store(false)
	return true
}

// listen keeps the inbox subscribed until it is idle or Redis refuses.
func (in *Inbox) listen(listener int) {
	for ctx := context.Background(); !in.idle(listener); {
		var err error
		panicked := false
		transport.Recover(func() { err = in.subscribe(ctx, listener) }, func(e *transport.PanicError) { // also runs on Goexit
			panicked = true
			if _, _, replaced := in.ended(listener, e); !replaced {
				in.refused(e)
			}
		})
		if err == nil || panicked {
			return
		}
		d, again, replaced := in.ended(listener, err)
		if replaced {
			return
		}
		if !again {
			in.refused(err)
			return
		}
		transport.Sleep(ctx, d)
	}
}

// replace starts a new listener at once. The old one exits within inboxProbe.
// Closing its subscription from here could block on a mutex that go-redis holds
// while it reconnects. in.mu must be held.
func (in *Inbox) replace() {
	in.replacing = true
	in.listener++
	go func(listener int) {
		if _, _, replaced := in.ended(listener, errMisplaced); !replaced {
			in.listen(listener)
		}
	}(in.listener)
}

// ended records that a subscription ended with err. It returns the pause before
// the next one, whether to subscribe again at all, and whether the listener has
// been replaced.
//
// There is no pause after a stable subscription, the first short-lived one, or
// one that was dropped on purpose. Further short-lived subscriptions back off
// like those that are never confirmed.
func (in *Inbox) ended(listener int, err error) (d time.Duration, again, replaced bool) {
	in.mu.Lock()
	if in.listener != listener {
		in.mu.Unlock()
		return 0, false, true
	}
	worked, replacing := in.live.Load(), in.replacing
	lasted := worked && time.Since(in.since) >= inboxStable
	in.live.Store(false)
	in.replacing = false
	// Redis 8.8 refuses subscriptions while it is out of memory. Treat that as
	// an outage.
	again = replacing || transport.IsOutage(err) || redis.IsOOMError(err)
	if !replacing {
		in.problem = err
	}
	switch {
	case lasted:
		in.setShortLived(0)
		in.backoff = transport.Backoff{}
	case replacing || !again:
	case worked && in.shortLived == 0:
		in.setShortLived(1)
	case worked:
		in.setShortLived(in.shortLived + 1)
		if in.shortLived == 2 {
			in.flapped = time.Now()
		}
		fallthrough
	default:
		d = in.backoff.Next()
	}
	if in.shortLived > 1 && again && !replacing {
		in.problem = fmt.Errorf("the subscription does not last: %w", err)
		// Warn here, because Inbox.Polls will not: tickets are queued whenever
		// the inbox is up, even though many pushes are lost.
		if time.Since(in.flapped) >= warnUnsubscribedAfter {
			in.warnPolling()
		}
	}
	if worked && in.gap == nil {
		in.gap = time.AfterFunc(inboxGap, in.reportGap)
	}
	in.mu.Unlock()
	if !worked {
		in.reportGap()
	}
	return d, again, false
}

// confirmed marks the inbox live and makes waiters retry, to queue their
// tickets and pick up missed grants. A flapping inbox must first prove stable.
func (in *Inbox) confirmed() {
	in.mu.Lock()
	since := time.Now()
	in.since = since
	in.live.Store(true)
	in.placed.begin()
	flaps := in.shortLived > 1
	if !flaps {
		in.problem = nil
	} else {
		time.AfterFunc(inboxStable, func() { in.markStable(since) })
	}
	in.mu.Unlock()
	if !flaps {
		in.announce(since)
	}
}

// markStable ends the flapping state if the subscription confirmed at since is
// still live.
func (in *Inbox) markStable(since time.Time) {
	in.mu.Lock()
	if in.live.Load() && in.since.Equal(since) {
		in.setShortLived(0)
		in.backoff, in.problem = transport.Backoff{}, nil
	}
	in.mu.Unlock()
	in.announce(since)
}

// announce makes waiters retry if the subscription confirmed at since is still
// live.
func (in *Inbox) announce(since time.Time) {
	in.mu.Lock()
	current := in.live.Load() && in.since.Equal(since)
	if current {
		in.closeGap()
	}
	in.mu.Unlock()
	if current {
		in.config.Changed(in, true)
	}
}

// reportGap makes queued waiters retry because pushes may have been lost. A
// short gap is not reported, since the next subscription triggers a retry
// anyway.
func (in *Inbox) reportGap() {
	in.mu.Lock()
	open := in.gap != nil
	in.closeGap()
	in.mu.Unlock()
	if open {
		in.config.Changed(in, false)
	}
}

func (in *Inbox) closeGap() {
	if in.gap != nil {
		in.gap.Stop()
		in.gap = nil
	}
}

// Flaps reports whether the subscription keeps being dropped.
func (in *Inbox) Flaps() bool { return in != nil && in.flaps.Load() }

// setShortLived sets the number of short-lived subscriptions. in.mu must be held.
func (in *Inbox) setShortLived(n int) {
	in.shortLived = n
	in.flaps.Store(n > 1)
}

// refused suspends the listener for inboxRefused. Waiters poll in the meantime.
func (in *Inbox) refused(err error) {
	in.reportGap()
	in.mu.Lock()
	warn := !in.warned && !errors.Is(err, redis.ErrClosed)
	in.warned = in.warned || warn
	in.running = false
	in.notBefore = time.Now().Add(inboxRefused)
	in.mu.Unlock()
	time.AfterFunc(inboxRefused, in.tryAgain)
	if warn {
		in.config.Warn("redislock: Redis refuses the subscription for pushes; waiting by polling",
			"channel", in.Channel, "error", err)
		in.config.Polling(err)
	}
}

// tryAgain restarts the listener after a refusal.
func (in *Inbox) tryAgain() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.start()
}

var (
	errSilent       = errors.New("the connection is silent")
	errUnsubscribed = errors.New("the server has ended the subscription")
	errMisplaced    = errors.New("the subscription is confirmed, but the server that runs the scripts does not queue its tickets")
)

// subscribe receives messages until the connection fails. It returns nil if the
// inbox becomes idle.
func (in *Inbox) subscribe(ctx context.Context, listener int) error {
	in.mu.Lock()
	on := in.client
	in.mu.Unlock()
	ps := on.Subscribe(ctx, in.Channel)
	err := in.receive(ctx, ps, listener)
	// Not deferred: if a hook panics during a reconnect, go-redis leaves a
	// mutex locked that Close needs. The connection is already closed by then.
	_ = ps.Close() // fails only if already closed
	return err
}

func (in *Inbox) receive(ctx context.Context, ps *redis.PubSub, listener int) error {
	probing := false
	for {
		message, err := ps.ReceiveTimeout(ctx, inboxProbe)
		switch {
		case in.idle(listener):
			return nil
		case err == nil:
			probing = false
			if err := in.received(message); err != nil {
				return err
			}
		case in.live.Load() && errors.As(err, new(redis.Error)):
			probing = false // even MISCONF or NOPERM is a reply to the ping
		case !transport.IsTimeout(err):
			return err
		case probing:
			return errSilent
		default:
			probing = true
			if err := ps.Ping(ctx); err != nil {
				return err
			}
		}
	}
}

func (in *Inbox) received(message any) error {
	switch m := message.(type) {
	case *redis.Subscription:
		if m.Kind != "subscribe" {
			return errUnsubscribed
		}
		in.confirmed()
	case *redis.Message:
		in.config.Received(m.Payload)
	}
	return nil
}
