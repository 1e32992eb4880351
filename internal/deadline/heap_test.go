package deadline

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHeap(t *testing.T) {
	var h, other Heap[int]
	e := make([]Entry[int], 6)
	for _, i := range []int{3, 5, 0, 4, 1, 2} {
		e[i].Value = i
		h.Schedule(&e[i], time.Unix(int64(i), 0))
	}
	h.Schedule(&e[0], time.Unix(9, 0))
	h.Schedule(&e[5], time.Unix(0, 0))
	other.Schedule(&e[3], e[3].Due())
	require.True(t, e[2].Remove())
	require.False(t, e[2].Remove())

	require.Same(t, &other, e[3].Heap())
	require.Equal(t, []int{3}, other.Values())
	for _, want := range []int{5, 1, 4, 0} {
		require.Equal(t, want, h.Pop())
		require.Nil(t, e[want].Heap())
	}
	require.Zero(t, h.Len())
}
