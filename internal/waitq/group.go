package waitq

import (
	"strings"
	"sync"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// UseQuorum makes all names share one inbox, which is subscribed on every node
// of a quorum and is live while a majority of the subscriptions are. It must be
// called after Config is set and before any other method.
func (ins *Inboxes) UseQuorum(nodes []transport.Subscriber) {
	group, config := newInbox(&ins.Config), ins.Config
	// One node cannot grant the lock, so a grant becomes a request to retry.
	// A message to a waiter's proxy (lua/lib/turns.lua) has a marker in front.
	config.Received = func(payload string) {
		token, _, _ := strings.Cut(strings.TrimPrefix(payload, protocol.RollMarker), " ")
		if !strings.HasPrefix(payload, token+" 0 ") {
			payload = token + " 0 -1"
		}
		ins.Received(payload)
	}
	config.Changed = func(_ *Inbox, live bool) {
		if live == group.isLive() {
			ins.Changed(group, live)
		}
	}
	var warned, reported sync.Once
	config.Warn = func(message string, args ...any) { warned.Do(func() { ins.Warn(message, args...) }) }
	config.Polling = func(reason error) { reported.Do(func() { ins.Polling(reason) }) }

	for _, node := range nodes {
		group.members = append(group.members, &Inbox{ID: group.ID, Channel: group.Channel, config: &config, client: node})
	}
	ins.group = group
}

// isLive reports whether messages can arrive.
func (in *Inbox) isLive() bool {
	live := 0
	for _, member := range in.members {
		if member.live.Load() {
			live++
		}
	}
	return in.live.Load() || live > len(in.members)/2
}

// forward calls f for each member of a quorum's inbox. It returns false for any
// other inbox.
func (in *Inbox) forward(f func(member *Inbox)) bool {
	for _, member := range in.members {
		f(member)
	}
	return in.members != nil
}
