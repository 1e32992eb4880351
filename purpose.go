package redislock

// A Purpose says what a lock is used for, which decides whether a long wait or
// a long hold is a sign of trouble. Later versions may add values.
type Purpose int

const (
	// PurposeGeneral is the purpose of every lock that has none of the others.
	PurposeGeneral Purpose = iota
	// PurposeTick marks the lock of [Locker.Once], and so of package schedule.
	// Its waiters stand by for as long as the job runs.
	PurposeTick
	// PurposeTerm marks the lock of package leader. Both its wait and its hold
	// can last for the life of a process.
	PurposeTerm
)

var purposes = [...]string{PurposeGeneral: "general", PurposeTick: "tick", PurposeTerm: "term"}

// String returns a short name, such as "general" or "tick".
func (p Purpose) String() string {
	if p == PurposeGeneral { // nameOf takes zero for unset
		return purposes[p]
	}
	return nameOf("Purpose", int(p), purposes[:])
}

func withPurpose(p Purpose) AcquireOption {
	return func(o *acquireOptions) { o.purpose = p }
}
