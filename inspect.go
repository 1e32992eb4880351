package redislock

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/glob"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/redlock"
	"github.com/redislock/redislock/internal/transport"
)

// Inspect returns the state of the named lock. The state may have changed by
// the time Inspect returns, so use it only for display and debugging.
//
// Inspect blocks as [Locker.TryAcquire] does, and returns the same errors for
// an invalid name, a network failure or a server error.
func (lk *Locker) Inspect(ctx context.Context, name string) (Info, error) {
	keys, err := lk.keysFor(name)
	if err == nil {
		var r protocol.InspectReply
		if r, err = lk.backend.Inspect(ctx, protocol.Inspection{Keys: &keys}); err == nil {
			return newInfo(r, lk.naming.NameOf(keys.Lock)), nil
		}
	}
	return Info{}, lk.requestFailed(opInspect, keys.Lock, err)
}

// MaxPattern is the maximum length in bytes of a [Locker.List] pattern that
// contains wildcards.
const MaxPattern = 1 << 10

// listBatch is the number of names that List inspects concurrently.
const listBatch = 64

// List returns an iterator over the taken names that match pattern, in no
// particular order. It reports them as [Locker.Inspect] does, but without
// tokens. Every string key under the prefix counts as a lock, including those
// of other libraries. On a quorum, List reports the names that a majority
// holds.
//
// The pattern has the syntax of the Redis KEYS command and must match the whole
// name, as in "order:*". An empty pattern matches every name. A pattern longer
// than [MaxPattern], or than [MaxName] if it has no wildcards, yields
// [ErrInvalidName] without contacting Redis.
//
// A pattern without wildcards takes one request. Any other scans every primary
// in small steps. Redis filters by the text before the first wildcard and List
// matches the rest, so no pattern can block the server. A name that stays taken
// throughout the iteration appears exactly once, unless a cluster migrates its
// slot.
//
// If ctx ends or Redis fails, the last element carries the error. Each element
// can take as long as Inspect, or longer if Redis has many other keys. List
// inspects several names concurrently, and remembers the matching names until
// the iteration ends.
func (lk *Locker) List(ctx context.Context, pattern string) iter.Seq2[Info, error] {
	pattern = strings.Clone(pattern)
	return func(yield func(Info, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		for names, err := range lk.matchingNames(ctx, cmp.Or(pattern, "*")) {
			var infos []Info
			if err == nil {
				infos, err = lk.inspectAll(ctx, names)
			}
			for _, info := range infos {
				info.Token = ""
				if info.Held && !yield(info, nil) {
					return
				}
			}
			if err != nil {
				yield(Info{}, &Error{Op: opList, Key: lk.naming.KeyOf(pattern), Err: err})
				return
			}
		}
	}
}

// matchingNames yields batches of distinct names that match pattern and may be
// taken. An error ends the sequence.
func (lk *Locker) matchingNames(ctx context.Context, pattern string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		literal, complete := glob.LiteralPrefix(pattern)
		if complete {
			yield([]string{literal}, checkLength(literal, MaxName))
			return
		}
		if err := checkLength(pattern, MaxPattern); err != nil {
			yield(nil, err)
			return
		}
		// Redis gets only the literal prefix, which it matches in linear time.
		compiled, seen := glob.Compile(pattern), make(map[string]bool)
		for keys, err := range lk.backend.Scan(ctx, glob.Escape(lk.opts.prefix+literal)+"*") {
			if err != nil {
				yield(nil, lk.deployment.Advise(err, ""))
				return
			}
			var names []string
			for _, key := range keys {
				if ctx.Err() != nil {
					yield(nil, transport.ContextError(ctx))
					return
				}
				if name := strings.TrimPrefix(key, lk.opts.prefix); !seen[name] && compiled.Match(name) {
					seen[name] = true
					names = append(names, name)
				}
			}
			for batch := range slices.Chunk(names, listBatch) {
				if !yield(batch, nil) {
					return
				}
			}
		}
	}
}

// inspectAll inspects names concurrently. The Info of a name that failed is
// zero.
func (lk *Locker) inspectAll(ctx context.Context, names []string) ([]Info, error) {
	infos, errs := make([]Info, len(names)), make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() { infos[i], errs[i] = lk.Inspect(ctx, name) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !isUnlisted(err) {
			return infos, errors.Unwrap(err)
		}
	}
	return infos, nil
}

// isUnlisted reports whether List should skip a name that failed with err: its
// key is another name's fence record or has the wrong type, or no majority of a
// quorum is known to hold it.
func isUnlisted(err error) bool {
	if own.Is(err, ErrInvalidName) {
		return true
	}
	var undecided *redlock.Error
	return transport.HasState(err, "WRONGTYPE") || own.As(err, &undecided) && undecided.Heard()
}

// Revoke takes the named lock from its holder, or from all its shared holders,
// while preserving mutual exclusion. Use it to free a name whose holder may
// still be working.
//
// The holder finds out at its next renewal, Extend or Release. Its context then
// ends with a cause that matches [ErrLost], and Extend and Release return
// [ErrNotHeld]. Under [Locker.WithLock] and [Locker.WithLocks], the name stays
// taken until fn returns or the lease ends. After a plain Acquire, it is freed
// as soon as the holder's contexts have ended, so work that is slow to stop can
// overlap with the next holder. Revoke also cancels a [WithMinHold] period.
//
// A holder with a watchdog finds out within a third of the TTL. It finds out at
// once if it uses this Locker, or if its own Locker is subscribed to Redis, as
// it is while waiting for any lock. A holder without a watchdog may never find
// out, and another library never does; the name is then freed when the lease
// ends. Use [Locker.Break] for a key without an expiry.
//
// Revoke returns the previous state of the lock, without the token. If the lock
// is free, the error matches [ErrNotHeld]. Revoking a revoked lock succeeds. If
// the lock changes hands during the call, the new holder keeps it.
//
// Revoke takes two round trips, or up to six if requests fail in transit, and
// returns within 50 ms of the end of ctx. A failed call may still have taken
// effect, and can be repeated. On a quorum, Revoke succeeds once the holder has
// lost its majority, and an unresponsive server adds up to four node timeouts.
// After a failure, the holder keeps the lock if the servers that were not
// reached form a majority.
func (lk *Locker) Revoke(ctx context.Context, name string) (Info, error) {
	return lk.remove(ctx, opRevoke, name, scripts["revoke"])
}

// Break takes the named lock from its holder, or from all its shared holders,
// and hands it to the next waiter at once. Use it for a holder that is known to
// be dead or stuck, or for another library's lock without an expiry. It also
// frees a name that is revoked or kept by [WithMinHold].
//
// Break does not preserve mutual exclusion: a holder that is still working
// finds out only at its next request. That holder has the smaller fencing
// token, and none of its calls affects the new holder.
//
// Break blocks and returns as [Locker.Revoke] does. Calling it again after an
// error may break the next holder's lock. The retries within one call do not,
// because they remove only the value that Break saw first. A next holder that
// stores the same value is the exception.
func (lk *Locker) Break(ctx context.Context, name string) (Info, error) {
	return lk.remove(ctx, opBreak, name, scripts["break"])
}

// remove implements Revoke and Break, which differ only in their script.
func (lk *Locker) remove(ctx context.Context, op, name string, script *transport.Script) (Info, error) {
	keys, err := lk.keysFor(name)
	if err != nil {
		return Info{}, &Error{Op: op, Key: keys.Lock, Err: err}
	}
	was, err := lk.backend.Remove(ctx, protocol.Removal{
		Keys: keys, Script: script,
	})
	if err == nil && !was.Removable() {
		err = ErrNotHeld
	}
	if err != nil {
		return Info{}, lk.requestFailed(op, keys.Lock, err)
	}
	lk.promptHolders(keys.Lock, was.Value)
	info := newInfo(was, lk.naming.NameOf(keys.Lock))
	info.Token = ""
	return info, nil
}

// The rest of this file is the holder's side of Revoke, which replaces the
// lock's value with a marker. The holder finds the marker, stops, and then
// releases it. The script that finds it could remove it and save a round trip,
// but the next holder would then start before this one knows.

// promptHolders prompts the local holders of key after Revoke or Break has
// replaced value. The value of a shared lock names none of its holders.
func (lk *Locker) promptHolders(key, value string) {
	lk.promptToken(protocol.ParseValue(value).LastToken())
	for _, l := range lk.handles.Find(func(l *Lock) bool { return l.spec.Keys.Shared && l.spec.Keys.Lock == key }) {
		l.prompt()
	}
}

// promptToken prompts the handles of a token that may have lost its lock.
func (lk *Locker) promptToken(token string) {
	for _, l := range lk.handles.Live(token) {
		l.prompt()
	}
}

// prompt makes the watchdog, and the waiters that rely on l's release, check
// Redis now. Only the reply can end the lock, since any client can publish.
func (l *Lock) prompt() {
	l.watchdog.renewIn(0)
	l.lk.queues.RetryHead(l.spec.Keys.Lock)
}

// endRevoked ends every handle of token as revoked, with its contexts, and
// reports whether the marker may be released. It may not while WithLock runs a
// function under one of them. That function may still be rolling back, and
// WithLock releases the marker when it returns.
func (lk *Locker) endRevoked(token string) (free bool) {
	lk.loseAll(token, errLostRevoked)
	return !lk.handles.Any(token, func(l *Lock) bool { return l.runsFn })
}

// endRevoked is [Locker.endRevoked] for l's token. The caller must pass the
// result to freeRevoked.
func (l *Lock) endRevoked() (free bool) {
	l.lk.pending.Begin(l.spec.Token.Text)
	return l.lk.endRevoked(l.spec.Token.Text)
}

// freeRevoked releases the marker if free is set.
func (l *Lock) freeRevoked(ctx context.Context, free bool) {
	defer l.lk.pending.End(l.spec.Token.Text)
	if !free {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, cleanup.AttemptTimeout)
	defer cancel()
	if _, err := l.claim.Release(bounded, backend.ReleaseAttempt{TTL: l.term.TTL()}); err != nil {
		l.claim.Undo(ctx, cleanup.Revoked)
	}
	l.lk.queues.RetryHead(l.spec.Keys.Lock)
}
