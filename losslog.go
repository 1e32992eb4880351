package redislock

import (
	"github.com/redislock/redislock/internal/own"
)

// logLoss logs the loss of the lock once, however often it is detected. l.mu
// must be held, so that a Release that learns of the loss finds the warning
// queued and can wait for it.
func (l *Lock) logLoss(message string, err error) {
	if !l.lossLogged {
		l.lossLogged = true
		l.warnLocked(l.lk.log.Warn, message, err)
	}
}

// mayBeIntended reports whether the program may have wanted the lock to end with
// cause, as when it leaves a lock to expire in order to throttle something. l.mu
// must be held.
func (l *Lock) mayBeIntended(cause error) bool {
	var loss *lossError
	return l.unattended && l.release == nil && own.As(cause, &loss) && loss.routine
}

// logFoundLoss logs a loss that had seemed intended. A caller that extends the
// lock has counted on it after all.
func (l *Lock) logFoundLoss() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if cause := l.term.Err(); l.mayBeIntended(cause) {
		l.logLoss("redislock: lock lost", cause)
	}
}

// warnOfDoubt logs that a release has seen another holder, but no proof of a
// loss. err is the failure that withheld the proof.
//
// A failover loses the lock and closes the connections. Over TLS, the release is
// written to one of them and seems to lose its reply. On a busy name, the retry
// then finds a holder that is too recent to prove anything.
func (l *Lock) warnOfDoubt(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.doubted = true
	l.logLoss("redislock: a retried release found that the name has had another holder; the work may have run twice", err)
}

// inDoubt reports whether a release has a warning that its result does not imply.
func (l *Lock) inDoubt() bool { return l.satisfies(func(l *Lock) bool { return l.doubted }) }
