package waitq

import (
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/lease"
)

// FuzzPushes checks that no message starts a lease after its arrival, and that
// a plausible grant falls within the wait.
func FuzzPushes(f *testing.F) {
	const registered = int64(1_800_000_000_000_000)
	for _, payload := range []string{"", "t 0 0", "t 0 -1", "t 12 34", "t 12 34 5", "a b c", "a -1 2", "t 1800000000100000 1800000000100000", "t 9223372036854775807 9223372036854775807", "t 9223372036854775807 -9223372036854775808", " t\t1\n2"} {
		for _, server := range []int64{0, 1, registered} {
			f.Add(payload, server, int64(time.Second))
		}
	}
	f.Add("t 0 -92233720367700000", int64(59), int64(1_000_000_061))
	began := time.Now()
	f.Fuzz(func(t *testing.T, payload string, server, waited int64) {
		token, g, ok := ParseGrant(payload)
		if !ok {
			return
		}
		require.NotEmpty(t, token)
		require.GreaterOrEqual(t, g.Fence, int64(0))
		text, fields := fmt.Sprintf("%s %d %d", token, g.Fence, g.Server), 3
		if g.Holders > 0 {
			text, fields = fmt.Sprint(text, " ", g.Holders), 4
		}
		again, same, ok := ParseGrant(text)
		require.True(t, ok && again == token && same == g)
		require.Len(t, strings.Split(payload, " "), fields)

		// Limit the wait to a century and the server clock to after 1970.
		r := registration{began, max(server, 0)}
		passed := time.Duration(max(waited, 0)) % (100 * 365 * 24 * time.Hour)
		arrived := began.Add(passed)
		require.False(t, anchorOf(g, r, arrived).After(arrived))
		if r.server == 0 || !plausible(g, r, arrived) {
			return
		}
		granted := new(big.Int).Sub(big.NewInt(g.Server), big.NewInt(r.server))
		require.Positive(t, granted.Sign(), "granted before the registration")
		granted.Mul(granted, big.NewInt(int64(time.Microsecond)))
		require.LessOrEqual(t, granted.Cmp(big.NewInt(int64(passed+lease.Margin(passed)))), 0, "granted in the future")
		require.GreaterOrEqual(t, g.Fence, g.Server)
	})
}
