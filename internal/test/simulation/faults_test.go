package simulation

import (
	"slices"
	"sync"
	"time"
)

// A fault is something that goes wrong for a while.
type fault struct {
	Kind     faultKind
	Start    time.Duration
	Length   time.Duration
	Process  int     // an ID, or all
	Server   int     // an index, or all
	Strength float64 // from 0 to 1
}

// all stands for every process or every server.
const all = -1

type faultKind string

// Faults of a process or its links.
const (
	faultSlow      faultKind = "slow"       // up to 100 ms of latency each way
	faultLossy     faultKind = "lossy"      // requests and replies are lost or late, with or without a hang-up
	faultDropReply faultKind = "drop reply" // one connection closes before its reply
	faultCut       faultKind = "cut"        // connections are closed repeatedly
	faultRefuse    faultKind = "refuse"     // connections are closed and refused
	faultPartition faultKind = "partition"  // nothing arrives in either direction
	faultDeaf      faultKind = "deaf"       // nothing arrives from the server
	faultForget    faultKind = "forget"     // open connections are closed at their next request
	faultFreeze    faultKind = "freeze"     // the process and its clocks stop
	faultPanic     faultKind = "panic"      // a client hook sometimes panics
	faultKill      faultKind = "kill"       // the process dies
)

// Faults of the workload of a recovery world.
const (
	faultSlowWork  faultKind = "slow work" // sections take five times as long
	faultImpatient faultKind = "impatient" // five more calls, which give up long before their turn
	faultBurst     faultKind = "burst"     // ten times as many calls as the name can serve
)

// Faults of the host that all processes share. They need separate wall and
// monotonic clocks, which a bubble has only under the simulate command.
const (
	faultSuspend faultKind = "suspend" // for up to an hour
	faultAdjust  faultKind = "adjust"  // the wall clock steps back by up to two hours
)

// stepWallClock moves the host's wall clock. It is nil under go test.
var stepWallClock func(time.Duration)

// Faults of a server.
const (
	faultBusy       faultKind = "busy"        // scripts fail with BUSY
	faultLoading    faultKind = "loading"     // scripts fail with LOADING
	faultUnfamiliar faultKind = "unfamiliar"  // scripts fail in words that no Redis uses
	faultNoWrites   faultKind = "no writes"   // their writes fail with a plain ERR
	faultFlush      faultKind = "flush"       // scripts are flushed repeatedly
	faultRestart    faultKind = "restart"     // it restarts with its data
	faultWipe       faultKind = "wipe"        // it restarts without data
	faultFailover   faultKind = "failover"    // a replica that lags by up to 1 s takes over
	faultClockBack  faultKind = "clock back"  // by up to half the retention of fences
	faultClockAhead faultKind = "clock ahead" // by up to an hour
	faultOldKey     faultKind = "old key"     // it has missed a release of each name
	faultMove       faultKind = "move"        // cluster slots move repeatedly
	faultMigrate    faultKind = "migrate"     // they move slowly, and scripts with several keys fail
)

// refusals are the error replies of the faults that make a server refuse.
var refusals = map[faultKind]string{
	faultBusy:       "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
	faultLoading:    "LOADING Redis is loading the dataset in memory",
	faultUnfamiliar: "UNAVAILABLE this shard is under maintenance",
	faultNoWrites:   "ERR Script attempted to execute a write command while the cluster is down and readonly",
	faultMigrate:    "TRYAGAIN Multiple keys request during rehashing of slot",
}

// longestFault is shorter than the library's cleanup window. A request that is
// delayed for longer may leave a lock until its lease ends.
const longestFault = 8 * time.Second

// randomFaults are the faults of mixed worlds. Those that lose locks are rare,
// because they exempt so much.
var randomFaults = append(
	slices.Repeat([]faultKind{
		faultSlow, faultLossy, faultCut, faultRefuse, faultPartition, faultDeaf, faultFreeze,
		faultPanic, faultBusy, faultFlush, faultRestart, faultClockBack, faultSuspend, faultAdjust,
	}, 4),
	faultKill, faultKill, faultWipe, faultFailover, faultClockAhead,
)

// affects reports whether f disturbs a process's link to server.
func (f *fault) affects(server int) bool {
	wholeProcess := f.Kind == faultFreeze || f.Kind == faultPanic || f.Kind == faultKill
	return wholeProcess || server == all || f.Server == all || f.Server == server
}

// inject waits for the start of f and returns at its end.
func (w *world) inject(f *fault) {
	if !sleep(w.ctx, f.Start) {
		return
	}
	w.mu.Lock()
	w.faults[f.Kind]++
	w.mu.Unlock()
	servers := w.servers
	if f.Server != all {
		servers = servers[f.Server : f.Server+1]
	}
	switch f.Kind {
	case faultSuspend:
		if stepWallClock != nil { // to the processes, every other clock jumps
			length := scale(time.Hour, f.Strength*f.Strength)
			w.checker.hostSuspended()
			stepWallClock(length)
			stepClocks(w.servers, length)
		}
	case faultAdjust:
		if stepWallClock != nil {
			w.checker.hostAdjusted()
			stepWallClock(-scale(2*time.Hour, f.Strength))
		}
	case faultSlowWork:
		w.slowSpells.Add(1)
		defer w.slowSpells.Add(-1)
		sleep(w.ctx, f.Length)
	case faultImpatient, faultBurst:
		w.addCalls(f)
	case faultBusy, faultLoading, faultUnfamiliar, faultNoWrites, faultMigrate:
		for _, s := range servers {
			s.refusing[f.Kind].Add(1)
			defer s.refusing[f.Kind].Add(-1)
		}
		w.disturb(w.processes, f)
	case faultOldKey:
		for _, s := range servers {
			s.plantOldKeys(f.Length)
		}
	case faultFlush:
		w.repeat(f, func() {
			for _, s := range servers {
				s.flushScripts()
			}
		})
	case faultRestart, faultWipe, faultFailover:
		w.restart(servers, f)
	case faultClockBack:
		stepClocks(servers, -scale(fenceRetention/2, f.Strength))
	case faultClockAhead:
		w.checker.dataLost()
		stepClocks(servers, scale(time.Hour, f.Strength))
	case faultMove:
		w.disturb(w.processes, f)
	default:
		w.disturb(w.victims(f), f)
	}
}

func stepClocks(servers []*redisServer, step time.Duration) {
	for _, s := range servers {
		s.stepClock(step)
	}
}

// repeat calls do a few times while f lasts.
func (w *world) repeat(f *fault, do func()) {
	r := newRNG(w.plan.Seed, string(f.Kind)+f.Start.String())
	for end := time.Now().Add(f.Length); time.Now().Before(end); {
		do()
		if !sleep(w.ctx, r.upTo(f.Length)) {
			return
		}
	}
}

func (w *world) victims(f *fault) (victims []*process) {
	for _, p := range w.processes {
		if f.Process == all && f.Kind != faultKill || f.Process == p.plan.ID {
			victims = append(victims, p)
		}
	}
	return victims
}

// disturb subjects the processes to f for its length.
func (w *world) disturb(processes []*process, f *fault) {
	for _, p := range processes {
		p.beginFault(f)
		defer p.endFault(f)
	}
	switch f.Kind {
	case faultCut:
		w.repeat(f, func() {
			for _, p := range processes {
				for i, l := range p.links {
					if f.affects(i) {
						l.net.Cut()
					}
				}
			}
		})
	case faultMove:
		w.moveSlots(f)
	case faultMigrate:
		sleep(w.ctx, f.Length)
		for n := range w.plan.Names {
			w.move(nameOf(n), (w.slots.owner(lockPrefix+nameOf(n))+1)%len(w.servers))
		}
	case faultForget:
		var wg sync.WaitGroup
		for _, p := range processes {
			wg.Go(func() { p.forgetConnections(f) })
		}
		wg.Wait()
	default:
		sleep(w.ctx, f.Length)
	}
}

func (w *world) moveSlots(f *fault) {
	r := newRNG(w.plan.Seed, "moves"+f.Start.String())
	for end := time.Now().Add(f.Length); time.Now().Before(end); {
		one, every, to := r.IntN(w.plan.Names), r.chance(0.5), r.IntN(len(w.servers))
		for n := range w.plan.Names {
			if every || n == one {
				w.move(nameOf(n), to)
			}
		}
		if !sleep(w.ctx, r.between(time.Millisecond, min(time.Second, f.Length/10))) {
			return
		}
	}
}

// restart crashes the servers that are not restarting already, and starts them
// again when f ends.
func (w *world) restart(candidates []*redisServer, f *fault) {
	var servers []*redisServer
	var data []snapshot
	for _, s := range candidates {
		if s.restarting.CompareAndSwap(false, true) {
			defer s.restarting.Store(false)
			servers, data = append(servers, s), append(data, s.snapshot())
		}
	}
	if len(servers) == 0 {
		return
	}
	if f.Kind == faultFailover {
		sleep(w.ctx, scale(time.Second, f.Strength)) // the replica's lag
	}
	for i, s := range servers {
		s.crash()
		switch f.Kind {
		case faultRestart:
			data[i] = s.snapshot()
		case faultWipe:
			data[i] = snapshot{}
		default:
			w.checker.promoted(data[i])
		}
	}
	if f.Kind != faultRestart {
		w.checker.dataLost()
	}
	w.disturb(w.processes, &fault{Kind: faultRefuse, Length: f.Length, Process: all, Server: f.Server})
	for i, s := range servers {
		s.start(data[i])
	}
}
