package main

// A patch replaces old, which must occur exactly once in file. To survive
// refactoring, old should be a short piece of code and contain no comment.
type patch struct{ file, old, new string }

// A fault is a bug that this or another lock library has had, or easily could.
type fault struct {
	name    string
	tags    string // of the worlds that find it soonest
	patches []patch
}

// faults are injected one at a time by -faults. Each must be found.
var faults = []fault{
	{"retries share arguments that a hook rewrites", "mixed,single,hooks", []patch{
		{"internal/transport/request.go", "type Request struct {", "type Request struct {\nshared []any"},
		{"internal/transport/command.go", "r.encode(args, withSource)", `r.encode(args, withSource)
			if r.shared != nil {
				copy(args[firstKey:firstKey+len(r.keys)], r.shared[firstKey:])
			}
			r.shared = args`},
	}},
	{"a grant to a caller that has left is not released", "shutdown,single", []patch{
		{"acquire.go", "failedAt := time.Now()\n\ta.claim.Undo(ctx, cleanup.CallerLeft)", "failedAt := time.Now()"},
	}},
	{"the cause of a context passes for the request's own error", "shutdown,single", []patch{
		{"internal/own/own.go", "case *contextError:", ""},
	}},
	{"a handle stays valid after its release was sent", "hot,single", []patch{
		{"release.go", "(*Lock)(h).releaseSent()", ""},
	}},
	{"a pushed lease counts from its arrival", "flaky,single", []patch{
		{"internal/waitq/grant.go", "arrived.Add(-age)", "arrived.Add(0 * age)"},
	}},
	{"a late renewal shortens an extended lease", "flaky,exclusive", []patch{
		{"lua/extend.lua", "held and remaining >", "held and mode ~= 'grow' and remaining >"},
	}},
	{"a shorter Extend without a reply limits no lease", "flaky,single", []patch{
		{"extend.go", "l.term.Shorten(ttl)", "false"},
		{"lua/extend.lua", " and tonumber(now()) <= tonumber(deadline)", ""},
	}},
	{"a batch that a cluster client resends keeps its first error", "reshard", []patch{
		{"internal/transport/writes.go", "w.cmd.SetErr(nil)", ""},
	}},
	{"a suspension goes unnoticed after the wall clock was set back", "laptop", []patch{
		{"internal/lease/clocks.go", "terms := make(", `if c.marks[0].lag(c.now()) > -time.Millisecond {
				return nil
			}
			terms := make(`},
	}},
	{"a completed tick runs again", "standby", []patch{
		{"once.go", "return last < tick, nil", "return last <= tick, nil"},
	}},
	{"a host waits on for a tick that is stale", "standby", []patch{
		{"schedule/run.go", "min(r.host.Wait, r.until(next))", "r.host.Wait"},
	}},
	{"fences follow the clock alone", "mixed,single", []patch{
		{"lua/lib/mint_fence.lua", "last >= tonumber(fence)", "false"},
	}},
	{"a release does not compare the token", "operator,single,exclusive", []patch{
		{"lua/release.lua", "if not state then", "if not current then"},
	}},
	{"a lease counts from the reply", "flaky,single", []patch{
		{"acquire.go", "Anchor: r.Sent", "Anchor: time.Now()"},
	}},
	{"all calls of a process share a token", "operator,single,exclusive", []patch{
		{"acquire.go", "uuid.NewString()", `uuid.NewSHA1(uuid.Nil, format.Appendf(nil, "%p", lk)).String()`},
		{"acquire.go", "import (", "import (\nformat \"fmt\""},
	}},

	{"an overloaded queue serves waiters that are about to leave", "overload", []patch{
		{"internal/waitq/overload.go", "l.strikes >= overloadStrikes", "false"},
	}},
	{"an overloaded queue leaves no time for work after the lock", "overload", []patch{
		{"internal/waitq/order.go", "!end.Before(bestEnd)", "(bestEnd.IsZero() || end.Sub(now) >= end.Sub(w.joined)/6)"},
		{"internal/waitq/order.go", " && !w.joined.Add(q.search.longest).Before(bestEnd)", ""},
	}},
	{"one slow holder counts as overload", "stall", []patch{
		{"internal/waitq/overload.go", "if l.stuck {", "if false {"},
	}},
	{"a backlog shuts other processes out of a semaphore", "hot,limited", []patch{
		{"internal/waitq/shared.go", "fits := func(", "head.arrival = 1\nfits := func("},
	}},
	{"a canceled call returns before its withdrawal", "shutdown,single", []patch{
		{"acquire.go", "a.awaitWithdrawal(failedAt)", "_ = failedAt"},
	}},
	{"a release treats a slow reply as a lost one", "operator,single", []patch{
		{"release.go", "if maybeExecuted &&", "if (maybeExecuted || time.Since(began.at) > 15*time.Millisecond) &&"},
	}},
	{"a release blames the next holder for a lost reply", "flaky,single,exclusive", []patch{
		{"internal/backend/backend.go", "age-age/drift > time.Since(t)", "age-age/drift >= 0"},
	}},
	{"the watchdog's backoff ignores the time left", "outage", []patch{
		{"watchdog.go", "left/4", "left+time.Hour"},
	}},
	{"Revoke frees the name while the function still runs", "operator,single", []patch{
		{"revoke.go", "return l.runsFn", "return false"},
	}},
	{"one dropped reply costs the first waiter its place", "order", []patch{
		{"internal/waitq/failure.go", "callerSpecific && w.unbatched", "callerSpecific\nq.failures.healthy = w.next"},
	}},

	{"the calls that an overload passes over renew it", "recovery,slow work,alone", []patch{
		{"internal/waitq/overload.go", "if l.overloadedFor(w) {", "if false {"},
	}},
	{"a few impatient calls cost a process its turn", "recovery,impatient,alone", []patch{
		{"internal/waitq/overload.go", " && w == q.waiters.first", ""},
		{"internal/waitq/order.go", "end.Sub(w.joined) <= q.load.longestLimit()", "true"},
	}},
	{"an impatient caller keeps an overload going for patient calls", "recovery,nagging,slow work,alone", []patch{
		{"internal/waitq/overload.go", "0, now.Sub(w.joined)", "0, max(l.limit, now.Sub(w.joined))"},
	}},
	{"cleanup gives up while Redis answers with errors", "recovery,loading", []patch{
		{"internal/cleanup/cleaner.go", "cleared && !t.repeating", "!t.repeating"},
	}},
	{"an unfamiliar error ends a wait", "recovery,no writes", []patch{
		{"internal/waitq/failure.go", "if failure.EndsWait(err) {", "if !failure.IsOutage(err) {"},
	}},
	{"an unfamiliar error leaves a finished tick unrecorded", "recovery,no writes", []patch{
		{"once.go", "failure.EndsWait(err)", "!failure.IsOutage(err)"},
	}},
	{"a withdrawal that Redis refused counts as done", "recovery,no writes,single,exclusive", []patch{
		{"lua/release.lua", "withdrawal_err or ", ""},
	}},
	{"forgotten connections count as an outage", "recovery,forget", []patch{
		{"internal/waitq/failure.go", "w.pool.Explains(err)", "false"},
	}},

	{"a completed set counts as a call that ran out of time", "recovery,exclusive,alone", []patch{
		{"wait.go", " && !a.opts.inSet", ""},
	}},
	{"simultaneous tries each take a part of a set", "sets,cluster", []patch{
		{"acquireall.go", "s.opts.wait == 0", "false"},
	}},
	{"a quorum takes a slow majority for an outage", "distant,quorum", []patch{
		{"internal/redlock/node.go", "p.awaitLate(ctx)", ""},
	}},
	{"a quorum takes a distant server for a frozen one", "map", []patch{
		{"internal/redlock/timeout.go", "500 * time.Millisecond", "50 * time.Millisecond"},
	}},
	{"a waiter that reaches a minority stays first", "links", []patch{
		{"internal/redlock/ballot.go", "!b.mayBeHeard()", "false"},
		{"internal/redlock/turn.go", "!op.quorum.cutOff()", "true"},
	}},
	{"a release on a quorum wakes no waiter", "hot,quorum,exclusive", []patch{
		{"lua/lib/turns.lua", "push(first)", ""},
	}},
	{"a quorum ignores the order of its waiters", "hot,quorum,exclusive", []patch{
		{"lua/quorum/acquire.lua", "contended and reserved(current, called)", "nil"},
	}},

	{"a limit is off by one", "hot,limited", []patch{
		{"lua/lib/holders.lua", "holders < limit", "holders <= limit"},
	}},
	{"a renewal keeps a dead holder alive", "outage,limited", []patch{
		{"lua/extend.lua", "set_lease(token, ttl)", "for _, t in ipairs(redis.call('ZRANGE', KEYS.leases, 0, -1)) do set_lease(t, ttl) end"},
	}},
	{"shared leases ignore the clock of the node that they came from", "reshard,shared", []patch{
		{"lua/lib/lease_clock.lua", "now_ms() - skew", "now_ms()"},
	}},
	{"a reader passes a writer", "hot,single,shared", []patch{
		{"lua/shared/acquire.lua", "then admit(sharing,", "then reader.place = 1 admit(sharing,"},
	}},
	{"busy readers starve a quorum's queued writer", "hot,quorum,shared", []patch{
		{"internal/waitq/shared.go", "q.place == 0 && !served.admitted", "q.place == 0"},
	}},
}

// searchFaults are like faults, for -search.
var searchFaults = []fault{
	{"a handback ignores its bound", "longer,quorum", []patch{
		{"lua/quorum/handback.lua", " and tonumber(fence) <= tonumber(bound)", ""},
	}},
	{"an acquisition skips the round that records its fence", "longer,quorum", []patch{
		{"internal/redlock/ballot.go", "recorded < op.quorum.majority()", "false"},
	}},
	{"the first request of Extend shortens a lease", "shorter,single,exclusive", []patch{
		{"lua/extend.lua", "held and remaining >", "held and mode == 'grow' and remaining >"},
	}},
	{"the first request of Extend shortens a reader's lease after Resume", "longer resume,quorum,shared", []patch{
		{"lua/extend.lua", "not cuts and left >", "mode == 'grow' and left >"},
	}},
	{"a cut has no deadline", "shorter,single", []patch{
		{"lua/extend.lua", " and tonumber(now()) <= tonumber(deadline)", ""},
	}},
	{"nobody waits for a cut that got no reply", "shorter,single", []patch{
		{"extend.go", "done != nil", "false"},
	}},
	{"a quorum does not wait for a cut that got no reply", "shorter sender,quorum", []patch{
		{"internal/redlock/extend.go", "r.votes[n.index].call, window)", "r.votes[n.index].call, 0)"},
	}},
	{"Extend leaves its cut to hit a receiver", "shorter sender,single", []patch{
		{"extend.go", "\tl.awaitCuts(ctx)", ""},
	}},
	{"Resume leaves its cut to hit a receiver", "shorter relay,single", []patch{
		{"resume.go", "\tl.awaitCuts(ctx)", ""},
	}},
	{"a late handback undoes a renewal", "renewal,quorum", []patch{
		{"internal/redlock/extend.go", "Fence: op.fence, Floor:", "Floor:"},
	}},
	{"a late handback undoes Resume", "resume,quorum", []patch{
		{"internal/redlock/extend.go", "if behind {", "if behind && false {"},
	}},
}
