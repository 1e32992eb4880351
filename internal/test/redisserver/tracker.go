package redisserver

import (
	"slices"
	"strings"
)

// A call is a request awaiting its reply.
type call struct {
	command string // lower case
	numArgs int    // for a pub/sub command, the number of channels
	pending int    // pub/sub confirmations still expected
	plan    plan
	rule    *Rule // if non-nil, fires when the reply arrives
}

func newCall(args []string, p plan) *call {
	return &call{command: strings.ToLower(args[0]), numArgs: len(args) - 1, plan: p}
}

// refund frees the call's rule for another request, because no reply will come.
func (c *call) refund() {
	if c.rule != nil {
		c.rule.refund()
	}
}

// A tracker pairs the frames on one connection with their requests. Replies
// arrive in request order, but pushes can arrive at any time, and pub/sub
// commands get one confirmation per channel.
type tracker struct {
	calls    []*call
	channels map[string]bool // confirmed subscriptions; see updateChannels
}

func (t *tracker) push(c *call) { t.calls = append(t.calls, c) }

// resolve returns the call whose reply starts with f. It returns nil if f is
// unsolicited or continues an earlier reply.
func (t *tracker) resolve(f frame) *call {
	if len(t.calls) > 0 && t.calls[0].confirmedBy(f) {
		return t.confirm(t.calls[0], f)
	}
	if t.unsolicited(f) {
		t.updateChannels(f) // a cluster node unsubscribes by itself when a slot moves away
		return nil
	}
	c := t.pop()
	if c.command == "reset" && f.kind == '+' {
		t.channels = nil
	}
	return c
}

// local pops the next call if the relay replies to it itself.
func (t *tracker) local() *call {
	if len(t.calls) == 0 || !t.calls[0].plan.local {
		return nil
	}
	return t.pop()
}

func (t *tracker) pop() *call {
	c := t.calls[0]
	t.calls[0] = nil
	t.calls = t.calls[1:]
	return c
}

func (t *tracker) unsolicited(f frame) bool {
	switch {
	case f.kind == '>', f.kind == '\n', len(t.calls) == 0:
		return true
	case f.kind == '*' && len(t.channels) > 0 && len(f.words) > 0: // RESP2
		return slices.Contains([]string{"message", "pmessage", "smessage"}, f.words[0])
	}
	return false
}

// confirm consumes one confirmation of c, the oldest call, and pops c after the
// last. It returns c only for the first.
func (t *tracker) confirm(c *call, f frame) *call {
	first := c.pending == 0
	if first {
		c.pending = t.confirmations(c)
	}
	t.updateChannels(f)
	if c.pending--; c.pending == 0 {
		t.pop()
	}
	if !first {
		return nil
	}
	return c
}

// confirmations returns the number of frames in the reply to c. An unsubscribe
// without arguments gets one per subscription in its family, and at least one.
func (t *tracker) confirmations(c *call) int {
	if c.numArgs > 0 {
		return c.numArgs
	}
	family, _, _ := pubsub(c.command)
	n := 0
	for channel := range t.channels {
		if strings.HasPrefix(channel, family+":") {
			n++
		}
	}
	return max(n, 1)
}

// updateChannels applies f to the set of subscriptions.
func (t *tracker) updateChannels(f frame) {
	if len(f.words) < 2 {
		return
	}
	family, unsubscribe, ok := pubsub(f.words[0])
	channel := family + ":" + f.words[1]
	switch {
	case !ok:
	case unsubscribe:
		delete(t.channels, channel)
	default:
		if t.channels == nil {
			t.channels = make(map[string]bool)
		}
		t.channels[channel] = true
	}
}

// confirmedBy reports whether f is a confirmation of the pub/sub command c: an
// array in RESP2, a push in RESP3. A refusal is an ordinary reply.
func (c *call) confirmedBy(f frame) bool {
	_, _, ok := pubsub(c.command)
	return ok && (f.kind == '*' || f.kind == '>') && len(f.words) > 0 && f.words[0] == c.command
}

// pubsub parses the name of a pub/sub command. The family is "" for channels,
// "p" for patterns and "s" for shard channels.
func pubsub(command string) (family string, unsubscribe, ok bool) {
	prefix, ok := strings.CutSuffix(command, "subscribe")
	if !ok || !slices.Contains([]string{"", "p", "s", "un", "pun", "sun"}, prefix) {
		return "", false, false
	}
	family = strings.TrimSuffix(prefix, "un")
	return family, family != prefix, true
}
