package protocol

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFallbacksDropKeysUntilNoneIsOptional(t *testing.T) {
	all := []any{"lock", "fence", "queue", "leases", "holders"}
	attempts := func(fallback func([]any) []any) (keys [][]any) {
		for k := fallback(all); k != nil && len(keys) < len(all); k = fallback(k) {
			keys = append(keys, k)
		}
		return keys
	}
	require.Equal(t, [][]any{{"lock", "fence", "queue"}}, attempts(withoutHolders))
	require.Equal(t, [][]any{{"lock", "fence", "queue"}, {"lock"}}, attempts(downToLock))
	require.Equal(t, [][]any{{"lock", "fence", "queue"}, {"lock", "fence"}, {"lock"}}, attempts(withoutLast)[1:])
	require.Equal(t, [][]any{{"lock", "fence", "lock", "leases", "holders"}}, attempts(withoutQueue))
}

func TestOnlyATokenSwapWaitsForReplicasWhenResuming(t *testing.T) {
	cfg := &Config{Scripts: Load(os.DirFS("../.."))}
	keys, err := Naming{}.KeysFor("a")
	require.NoError(t, err)
	args := ExtendArgs{Token: NewToken("new"), TTL: time.Second, Adopt: true}
	require.Nil(t, args.Request(cfg, 0, &keys).Acknowledged)

	args.From = "old"
	swap := args.Request(cfg, 0, &keys)
	require.Equal(t, "swap", swap.Script.Name)
	require.NotNil(t, swap.Acknowledged)
}

func TestMinHoldRoundsUp(t *testing.T) {
	require.EqualValues(t, 1000, MinHold{Least: time.Millisecond}.microseconds())
	require.EqualValues(t, 1001, MinHold{Least: time.Millisecond + 1}.microseconds())
}

func TestFenceRecordOutlivesLease(t *testing.T) {
	cfg := Config{FenceRetention: time.Minute}
	require.EqualValues(t, 60_000, cfg.retention(time.Second))
	require.EqualValues(t, 3_601_000, cfg.retention(time.Hour))
}

func TestTicketText(t *testing.T) {
	keys, err := Naming{Prefix: "lock:"}.KeysFor("abc")
	require.NoError(t, err)
	spec := Spec{Keys: keys, Token: NewToken("tok"), TTL: time.Second}
	text := func() string { return spec.TicketFor("in").Text("lock:", &spec.Keys, spec.Token) }
	require.Equal(t, "tok 1000 5 3 in", text())
	size := spec.TicketFor("in").Size()

	spec.Keys.Shared, spec.Limit, spec.Metadata = true, 8, "pod 7"
	require.Equal(t, "tok 1000 05 3 in 8 pod 7", text())
	require.Equal(t, size+len(spec.Metadata), spec.TicketFor("in").Size())
}
