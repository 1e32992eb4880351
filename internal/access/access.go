// Package access gives packages leader and schedule what they need from a
// Locker beyond its public API. Package redislock sets the variables. It
// imports this package, so its types appear here as any.
package access

import (
	"time"

	"github.com/redislock/redislock/internal/dispatch"
)

// SettingsOf returns the settings of a call of WithLock on a *redislock.Locker
// with a []redislock.AcquireOption. It sends nothing, but logs the warnings
// that the call would log about its options.
var SettingsOf func(locker any, name string, ttl time.Duration, opts any) Settings

// ForTerm is the redislock.AcquireOption that sets redislock.PurposeTerm.
var ForTerm any

// NoOutageWait is the redislock.AcquireOption that turns WithOutageWait off. A
// loop that outlasts outages by itself must see them, to log and count them.
var NoOutageWait any

// Settings combine the arguments of a call with the defaults of its Locker.
type Settings struct {
	Log           *dispatch.Logger
	Key           string // prefix + name
	Shared        bool
	Wait          time.Duration // the WithWait limit, or else a century
	WaitIsDefault bool          // Wait comes from WithDefaults
	Invalid       error         // why the call would reject its arguments, or nil
}
