package redislock

import (
	"cmp"
	"time"

	"github.com/redislock/redislock/internal/access"
	"github.com/redislock/redislock/internal/protocol"
)

func init() {
	access.ForTerm = withPurpose(PurposeTerm)
	access.NoOutageWait = AcquireOption(func(o *acquireOptions) { o.outageWait = 0 })
	access.SettingsOf = func(locker any, name string, ttl time.Duration, opts any) access.Settings {
		return locker.(*Locker).settings(name, ttl, opts.([]AcquireOption))
	}
}

func (lk *Locker) settings(name string, ttl time.Duration, opts []AcquireOption) access.Settings {
	o := lk.opts.withLock.with(opts)
	lk.opts.warnOfBareNumbers(o.bare) // the first call may be a month away
	keys, err := lk.keysFor(name)
	s := access.Settings{Log: lk.log, Key: keys.Lock, Shared: o.shared, Wait: protocol.MaxLease}
	if o.hasWait {
		s.Wait, s.WaitIsDefault = o.wait, !acquireOptions{}.with(opts).hasWait
	}
	if err = cmp.Or(err, checkTTL(ttl), o.check(lk.opts.quorum)); err != nil {
		s.Invalid = &Error{Op: opAcquire, Key: keys.Lock, Err: notRunError{err}}
	}
	return s
}
