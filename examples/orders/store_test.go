package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func newStore(t *testing.T, orders []order) *store {
	t.Helper()
	s, err := openStore(t.Context(), t.TempDir(), orders)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.close()) })
	return s
}

// fences returns the fences of an order's charges in insertion order.
func (s *store) fences(t *testing.T, id string) []int64 {
	t.Helper()
	rows, err := s.db.QueryContext(t.Context(), `SELECT fence FROM charges WHERE order_id = ? ORDER BY rowid`, id)
	require.NoError(t, err)
	defer rows.Close()
	var fences []int64
	for rows.Next() {
		var fence int64
		require.NoError(t, rows.Scan(&fence))
		fences = append(fences, fence)
	}
	require.NoError(t, rows.Err())
	return fences
}

func TestOnlyANewerFenceMayCharge(t *testing.T) {
	o := eur("a", "Ann", 100)
	s := newStore(t, []order{o})
	for _, step := range []struct {
		fence int64
		want  error
	}{
		{10, nil},
		{9, errStale},
		{10, errStale}, // a repeated write, as after a lost reply
		{11, nil},
		{10, errStale},
		{1 << 62, nil}, // fences fit the database's integers
	} {
		require.ErrorIs(t, s.charge(t.Context(), o, "w1", step.fence), step.want, "fence %d", step.fence)
	}
	require.Equal(t, []int64{10, 11, 1 << 62}, s.fences(t, "a"))
	got, err := s.audit(t.Context())
	require.NoError(t, err)
	require.Equal(t, 3, got.Refusals)
}

// Otherwise an old holder could write between a newer holder's read and write,
// and both would charge.
func TestFencedReadRejectsOlderHolders(t *testing.T) {
	o := eur("a", "Ann", 100)
	s := newStore(t, []order{o})
	isCharged, err := s.fencedRead(t.Context(), "a", 10)
	require.NoError(t, err)
	require.False(t, isCharged)

	require.ErrorIs(t, s.charge(t.Context(), o, "w1", 9), errStale)
	_, err = s.fencedRead(t.Context(), "a", 9)
	require.ErrorIs(t, err, errStale)

	_, err = s.fencedRead(t.Context(), "a", 10)
	require.NoError(t, err, "the holder may read twice")
	require.NoError(t, s.charge(t.Context(), o, "w2", 10))
	isCharged, err = s.fencedRead(t.Context(), "a", 11)
	require.NoError(t, err)
	require.True(t, isCharged)
}

func TestFencesArePerOrder(t *testing.T) {
	a, b := eur("a", "Ann", 100), eur("b", "Bob", 200)
	s := newStore(t, []order{a, b})
	require.NoError(t, s.charge(t.Context(), a, "w1", 10))
	require.NoError(t, s.charge(t.Context(), b, "w1", 5))
}

func TestConcurrentChargesAreRecordedInFenceOrder(t *testing.T) {
	const writers = 64
	o := eur("a", "Ann", 100)
	s := newStore(t, []order{o})
	var wg sync.WaitGroup
	var mu sync.Mutex
	refused := 0
	for _, n := range rand.Perm(writers) {
		wg.Go(func() {
			err := s.charge(t.Context(), o, "w", int64(n+1))
			mu.Lock()
			defer mu.Unlock()
			if errors.Is(err, errStale) {
				refused++
			} else if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	fences := s.fences(t, "a")
	require.True(t, slices.IsSorted(fences), "%v", fences)
	require.Len(t, slices.Compact(slices.Clone(fences)), len(fences))
	require.Equal(t, int64(writers), fences[len(fences)-1], "the newest is never refused")
	require.Equal(t, writers, len(fences)+refused)
}

func TestCanceledChargeRecordsNothing(t *testing.T) {
	o := eur("a", "Ann", 100)
	s := newStore(t, []order{o})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, s.charge(ctx, o, "w1", 10), context.Canceled)
	require.NoError(t, s.charge(t.Context(), o, "w1", 10), "a canceled charge must not consume the fence")
	require.Equal(t, []int64{10}, s.fences(t, "a"))
}

func TestUnfencedChargesPileUp(t *testing.T) {
	o := eur("a", "Ann", 100)
	s := newStore(t, []order{o})
	for want := 1; want <= 3; want++ {
		times, err := s.chargeUnfenced(t.Context(), o, "w1")
		require.NoError(t, err)
		require.Equal(t, want, times)
	}
}

func TestAuditMatchesDatabase(t *testing.T) {
	a, b, c := eur("a", "Ann", 100), eur("b", "Bob", 200), order{"c", "Cho", money{300, "JPY"}}
	s := newStore(t, []order{a, b, c})
	check := func(want audit, passed bool) {
		t.Helper()
		got, err := s.audit(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, got)
		require.Equal(t, passed, got.passed())
	}
	totals := func(eur, jpy int64) []total {
		return []total{
			{money{300, "EUR"}, money{eur, "EUR"}},
			{money{300, "JPY"}, money{jpy, "JPY"}},
		}
	}
	check(audit{Orders: 3, Never: 3, Totals: totals(0, 0)}, false)
	for i, o := range []order{a, b, c} {
		require.NoError(t, s.charge(t.Context(), o, "w1", int64(i+1)))
	}
	check(audit{Orders: 3, Once: 3, Charges: 3, Totals: totals(300, 300)}, true)
	_, err := s.chargeUnfenced(t.Context(), c, "w2")
	require.NoError(t, err)
	check(audit{Orders: 3, Once: 2, More: 1, Charges: 4, Totals: totals(300, 600)}, false)
}

func TestEmptyAuditFails(t *testing.T) {
	got, err := newStore(t, nil).audit(t.Context())
	require.NoError(t, err)
	require.False(t, got.passed())
}
