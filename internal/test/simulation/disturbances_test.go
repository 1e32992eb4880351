package simulation

import (
	"cmp"
	"slices"
	"time"
)

// This file plans recovery worlds: a load that fits in plain order, then
// disturbances, a settling time and a calm phase. recovery_test.go runs them.

// A role says how the workers of a process make their calls.
type role string

const (
	poolRole     role = "pool"     // each calls again when its last call returns
	arrivalsRole role = "arrivals" // each calls at a rate, however many are waiting
	setsRole     role = "sets"     // a pool whose calls take a second name
	ticksRole    role = "ticks"    // runs one tick after another with Once
)

// A limit says how a call is bounded.
type limit string

const (
	deadlineLimit limit = "deadline" // of its context
	waitLimit     limit = "wait"     // WithWait
	cancelOnly    limit = "cancel"   // a timeout that the context does not reveal
	noLimit       limit = "none"
)

// calmLength is long enough to show an overload that ends and comes back.
const calmLength = 15 * time.Second

func (p *plan) recovery(r rng) {
	p.deploy(r, single, single, quorum, cluster)
	p.mixModes(r)
	p.Names, p.Latency = 3, r.between(100*time.Microsecond, 2*time.Millisecond)
	p.addLoad(r)
	start := p.longestLimit() + time.Second
	for range pick(r, 1, 1, 2, 4) {
		p.addDisturbance(r, start+r.upTo(3*time.Second))
	}
	// A long lease shows whether the library frees a name or waits for it to
	// expire.
	ttl := pick(r, 2*time.Minute, 2*time.Minute, r.between(2*time.Second, 10*time.Second))
	if slices.ContainsFunc(p.Faults, fault.costsLease) {
		ttl = min(ttl, 10*time.Second)
	}
	for i := range p.Processes {
		p.Processes[i].TTL = ttl
	}
	if q := &p.Processes[r.IntN(len(p.Processes))]; q.Role != ticksRole {
		q.Nagging = r.chance(0.3)
	}
	p.Length = p.calm() + calmLength + p.longestLimit()
}

// addLoad adds unequal processes, with limits that their calls meet in plain
// order. Processes take turns, so each worker of a process costs the others in
// it one round through all processes.
func (p *plan) addLoad(r rng) {
	n, hold := pick(r, 1, 2, 3, 4, 8), r.between(80*time.Millisecond, 250*time.Millisecond)
	permits := max(1, p.Modes[0].Limit)
	p.addProcesses(r, n, processPlan{Workers: permits * 14 / n})
	sets, handoff := r.chance(0.15), 3*p.roundTrip()
	if sets {
		handoff *= 2
	}
	if p.Deployment == quorum {
		handoff += 20 * time.Millisecond // its share of the pauses for pollers
	}
	var round time.Duration
	for i := range p.Processes {
		q := &p.Processes[i]
		q.Hold = time.Duration(permits) * scale(hold, pick(r, 1, 1, 1, 0.5))
		round += (q.Hold + handoff) / time.Duration(permits)
	}

	limits := []limit{deadlineLimit, waitLimit, cancelOnly, noLimit}
	if r.chance(0.7) {
		limits = []limit{pick(r, deadlineLimit, deadlineLimit, waitLimit, cancelOnly)}
	}
	used := pick(r, 0.3, 0.5, 0.7, 0.8, 0.9) // of its limit, by the slowest call
	for i := range p.Processes {
		q := &p.Processes[i]
		slowest := time.Duration(q.Workers)*round + p.handoffLimit()
		if q.Role = pick(r, poolRole, poolRole, poolRole, arrivalsRole); q.Role == arrivalsRole || p.shares() {
			slowest += time.Duration(permits) * hold // a holder's process may be in the queue too
		}
		slowest += time.Duration(permits-1) * hold // permits may come free together
		q.Limits, q.Timeout = limits, scale(slowest, 1/used)
		switch {
		case q.Role == arrivalsRole:
			// Calls without a limit would pile up for as long as a disturbance
			// lasts, and no settling time would do.
			q.Pause, q.Limits = slowest, without(slices.Clone(limits), noLimit)
		case sets:
			q.Role = setsRole
		}
		if len(p.Modes) > 1 && r.chance(0.3) {
			q.Modes = []mode{pick(r, p.Modes...)}
		}
	}
	if r.chance(0.3) {
		p.addProcesses(r, 1, processPlan{Role: ticksRole, Workers: 1, Hold: time.Second})
	}
}

// addDisturbance adds a fault that begins at start.
func (p *plan) addDisturbance(r rng, start time.Duration) {
	f := fault{
		Kind: pick(r, disturbances...), Start: start, Length: r.between(time.Second, longestFault),
		Process: pick(r, all, r.IntN(len(p.Processes))), Server: pick(r, all, all, r.IntN(len(p.Clocks))), Strength: r.Float64(),
	}
	switch f.Kind {
	case faultSlowWork:
		f.Length = 2*p.longestLimit() + r.upTo(3*time.Second)
	case faultImpatient, faultBurst:
		f.Length = r.between(100*time.Millisecond, 3*time.Second)
	case faultLoading:
		restart := f
		restart.Kind, restart.Length = faultRestart, r.upTo(time.Second)
		p.Faults = append(p.Faults, restart)
		f.Length = 15*time.Second + r.upTo(15*time.Second)
	case faultMove, faultMigrate:
		if p.Deployment != cluster {
			f.Kind = faultFailover
		}
	}
	p.Faults = append(p.Faults, f)
}

// disturbances leave out the faults that move limits or prolong leases, and
// panics, which end a call.
var disturbances = append(
	slices.Repeat([]faultKind{
		faultSlowWork, faultImpatient, faultBurst, faultLoading, faultUnfamiliar, faultNoWrites, faultForget, faultMigrate,
	}, 3),
	faultSlow, faultLossy, faultDropReply, faultCut, faultRefuse, faultPartition, faultDeaf, faultFreeze, faultKill,
	faultBusy, faultFlush, faultRestart, faultWipe, faultFailover, faultClockAhead, faultMove,
)

// costsLease reports whether f may leave a name taken until a lease ends.
func (f fault) costsLease() bool { return f.Kind == faultKill || f.Kind == faultFailover }

func (p *plan) nagging() bool {
	return slices.ContainsFunc(p.Processes, func(q processPlan) bool { return q.Nagging })
}

func (p *plan) longestLimit() (d time.Duration) {
	for _, q := range p.Processes {
		d = max(d, q.Timeout)
	}
	return d
}

// shortestTurn returns the least mean time from one grant to the next.
func (p *plan) shortestTurn() time.Duration {
	quickest := slices.MinFunc(p.Processes, func(a, b processPlan) int { return cmp.Compare(a.Hold, b.Hold) })
	return quickest.Hold / time.Duration(max(1, p.Modes[0].Limit))
}

// calm returns when a recovery world must be back to normal. After a fault, the
// settling time is recoveryTime and two limits: one for the calls that the fault
// has delayed, and one for those that queued behind them.
func (p *plan) calm() (at time.Duration) {
	for _, f := range p.Faults {
		end := f.Start + f.Length
		if f.costsLease() {
			end += p.Processes[0].TTL
		}
		at = max(at, end+recoveryTime+2*p.longestLimit())
	}
	return at
}

// steady reports whether at is before the first fault or in the calm phase.
func (p *plan) steady(at time.Duration) bool {
	return at >= p.calm() || !slices.ContainsFunc(p.Faults, func(f fault) bool { return f.Start <= at })
}

// harmless reports whether no fault of p may make a regular call fail.
func (p *plan) harmless() bool {
	return !slices.ContainsFunc(p.Faults, func(f fault) bool { return f.Kind != faultImpatient })
}

// reachable reports whether no outage touches the time between from and to.
func (p *plan) reachable(from, to time.Duration) bool {
	return !slices.ContainsFunc(p.Faults, func(f fault) bool {
		end := f.Start + f.Length
		switch f.Kind {
		case faultSlowWork, faultImpatient, faultBurst, faultForget, faultMigrate, faultFlush:
			return false
		case faultBusy, faultUnfamiliar, faultNoWrites: // no request is left hanging
			end += time.Second
		default:
			end += recoveryTime
		}
		return f.Start <= to && from <= end
	})
}
