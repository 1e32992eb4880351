package simulation

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/redislock/redislock/internal/memnet"
)

// A move is what the network does at a request or a step. Its text is the format
// of a sentence about that point.
type move string

const (
	holdBack    move = "%s is held back."
	strand      move = "%s is held back, and its connection closes."
	loseReply   move = "%s runs, and its reply is lost."
	cutReply    move = "%s runs, and its connection closes before the reply."
	closeLink   move = "From %s on, that link refuses connections."
	silenceLink move = "From %s on, that link is silent."
	deliver     move = "The held request runs after %s."
)

// A choice is a move at a point of a scene. Points have names, such as "Q's handback
// #1 to A", since their order can vary with the scheduler.
type choice struct {
	move  move
	point string
}

// choices are a schedule, in the order of their points.
type choices []choice

func (cs choices) String() string {
	if len(cs) == 0 {
		return "Nothing fails."
	}
	var sentences []string
	for _, c := range cs {
		sentences = append(sentences, fmt.Sprintf(string(c.move), c.point))
	}
	return strings.Join(sentences, "\n")
}

func (cs choices) has(moves ...move) bool {
	return slices.ContainsFunc(cs, func(c choice) bool { return slices.Contains(moves, c.move) })
}

// A director imposes a schedule on the links of a scene. After the last choice, it
// lists those that could follow. Each of them makes a longer schedule.
type director struct {
	schedule choices

	mu     sync.Mutex
	made   int            // choices of the schedule, so far
	next   choices        // that could follow
	active bool           // requests and scripts are points
	seen   map[string]int // numbers the points that are alike
	held   chan struct{}  // closing it delivers the held request; nil if there is none
	heldAt int            // that request's server
	silent *link
}

// serverName returns A for server 0, and so on.
func serverName(server int) string { return string(rune('A' + server)) }

func (d *director) setActive(active bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.active = active
}

// choose returns the schedule's move for a point, or "". The point is named by
// what happens and where. d.mu must be held.
func (d *director) choose(what, where string, possible ...move) move {
	d.seen[what+where]++
	point := fmt.Sprintf("%s #%d%s", what, d.seen[what+where], where)
	if d.made == len(d.schedule) {
		for _, m := range possible {
			d.next = append(d.next, choice{m, point})
		}
	} else if c := d.schedule[d.made]; c.point == point {
		d.made++
		return c.move
	}
	return ""
}

// fate decides what happens to a write of p. A schedule has at most one faulty
// request and one broken link.
func (d *director) fate(p *process, server int, request []byte) memnet.Fate {
	d.mu.Lock()
	defer d.mu.Unlock()
	l, never := p.links[server], memnet.Fate{Kind: memnet.LateRequest, Until: make(chan struct{})}
	if l == d.silent {
		return never
	}
	scripts := scriptsIn(request)
	if !d.active || scripts == "" {
		return memnet.Fate{}
	}
	var possible []move
	for _, kind := range [][]move{{holdBack, strand, loseReply, cutReply}, {closeLink, silenceLink}} {
		if !d.schedule.has(kind...) {
			possible = append(possible, kind...)
		}
	}
	// The network is locked during this call, so a goroutine breaks the link.
	switch d.choose(p.id+"'s "+scripts, " to "+serverName(server), possible...) {
	case holdBack:
		d.held, d.heldAt = make(chan struct{}), server
		return memnet.Fate{Kind: memnet.LateRequest, Until: d.held}
	case strand:
		d.held, d.heldAt = make(chan struct{}), server
		return l.strand(d.held)
	case loseReply:
		return memnet.Fate{Kind: memnet.LoseReply}
	case cutReply:
		return memnet.Fate{Kind: memnet.CutReply}
	case closeLink:
		go l.net.Close()
		return never
	case silenceLink:
		d.silent = l
		go l.net.Hold(true, memnet.ToClient)
		return never
	}
	return memnet.Fate{}
}

// scriptsIn names the scripts that a write runs, or returns "".
func scriptsIn(request []byte) string {
	var names []string
	for _, s := range libraryScripts {
		if bytes.Contains(request, []byte(s.Digest())) {
			names = append(names, s.Name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " and ")
}

// step marks a step of the scene, after which the held request may run.
func (d *director) step(what string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mayDeliver(what, "", true)
}

// stepOn is like step, for a script or an expiry. Servers share no data, so only the
// steps of its own server change what the held request does.
func (d *director) stepOn(server int, what string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mayDeliver(what, " on "+serverName(server), d.active && server == d.heldAt)
}

func (d *director) mayDeliver(what, where string, matters bool) {
	var possible []move
	if matters && d.held != nil {
		possible = []move{deliver}
	}
	if d.choose(what, where, possible...) == deliver {
		close(d.held)
		d.held = nil
	}
}
