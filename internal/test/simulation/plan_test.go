package simulation

import (
	"fmt"
	"slices"
	"time"
)

// A plan describes a world. It is plain data, so a failing plan can be printed,
// shrunk and run again.
type plan struct {
	Seed       uint64
	Kind       worldKind
	Deployment deployment
	Clocks     []clockPlan   // one per server
	Latency    time.Duration // one way, without faults; see process.latency
	Map        *siteMap      // nil unless the delays are unequal; Latency is then the longest
	Length     time.Duration // no section starts later
	Work, Rest time.Duration // alternating periods of random operations
	Names      int
	Modes      []mode        // each call picks one
	Hooks      bool          // a client hook prefixes the keys
	NoPubSub   bool          // the servers refuse subscriptions
	OutageWait time.Duration // of every Locker, or 0
	Processes  []processPlan
	Faults     []fault
}

type deployment string

const (
	single  deployment = "single"
	quorum  deployment = "quorum"
	cluster deployment = "cluster"
)

type clockPlan struct {
	Offset time.Duration
	Rate   float64
}

type processPlan struct {
	ID      int // stays the same when other processes are removed
	Site    int // on the plan's Map
	Start   time.Duration
	Stop    time.Duration // time of an orderly shutdown, or 0
	Workers int
	Pause   time.Duration // between sections, or between arrivals
	Hold    time.Duration // longest section
	TTL     time.Duration // longest lease
	Timeout time.Duration // of each call in an overload, stall or recovery world
	After   time.Duration // work that follows each section, within Timeout
	Stall   time.Duration // the length of one slow section, or 0
	Modes   []mode        // replace the plan's, unless nil
	Role    role          // in a recovery world
	Limits  []limit       // likewise; each worker picks one
	Nagging bool          // likewise; it also makes impatient calls from start to end
}

// A mode says how a lock is held. The zero mode is exclusive.
type mode struct {
	Shared bool
	Limit  int // 0 for none
}

func (m mode) String() string {
	switch {
	case m.Limit > 0:
		return fmt.Sprint("limit ", m.Limit)
	case m.Shared:
		return "shared"
	}
	return "exclusive"
}

// fits reports whether a request in mode m may be granted beside holders.
func (m mode) fits(holders []*hold) bool {
	exclusive := slices.ContainsFunc(holders, func(h *hold) bool { return !h.Shared })
	return len(holders) == 0 || m.Shared && !exclusive && (m.Limit == 0 || len(holders) < m.Limit)
}

// newPlan returns the plan for a seed.
func newPlan(seed uint64) plan {
	p := plan{
		Seed: seed, Kind: rotation[seed%uint64(len(rotation))],
		Latency: time.Millisecond, Names: 1, Modes: []mode{{}},
	}
	scenarios[p.Kind].generate(&p, newRNG(seed, "plan"))
	if r := newRNG(seed, "outage wait"); r.chance(0.3) {
		p.OutageWait = r.between(time.Second, time.Minute)
	}
	return p
}

// tags returns the words by which a run can select p.
func (p *plan) tags() []string {
	tags := []string{string(p.Kind), string(p.Deployment)}
	if p.Hooks {
		tags = append(tags, "hooks")
	}
	if p.OutageWait > 0 {
		tags = append(tags, "outage wait")
	}
	if p.Kind == recoveryWorld && len(p.Faults) == 1 {
		tags = append(tags, "alone")
	}
	if p.Map != nil {
		tags = append(tags, string(p.Map.Work))
	}
	if p.nagging() {
		tags = append(tags, "nagging")
	}
	for _, f := range p.Faults {
		if !slices.Contains(tags, string(f.Kind)) {
			tags = append(tags, string(f.Kind))
		}
	}
	switch {
	case slices.ContainsFunc(p.Modes, func(m mode) bool { return m.Limit > 0 }):
		return append(tags, "limited")
	case p.shares():
		return append(tags, "shared")
	}
	return append(tags, "exclusive")
}

func (p *plan) shares() bool {
	return slices.ContainsFunc(p.Modes, func(m mode) bool { return m.Shared })
}

// roundTrip returns the longest round trip without faults.
func (p *plan) roundTrip() time.Duration { return 2 * (p.Latency + p.Latency/10) }

// untilWork returns the time from at to the next period of work, or 0.
func (p *plan) untilWork(at time.Duration) time.Duration {
	if day := p.Work + p.Rest; at%day >= p.Work {
		return day - at%day
	}
	return 0
}
