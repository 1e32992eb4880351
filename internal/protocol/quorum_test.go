package protocol

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseVoteRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		place, pause, fence := rng.Int64N(3), rng.Int64N(5000), rng.Int64N(1<<53)
		rival := fmt.Sprintf("%08x", rng.Uint32())
		v, err := ParseVote(fmt.Sprintf("@%d 0 %d %s 0 7 9 0 %d  pod @1", place, pause, rival, fence))
		require.NoError(t, err)
		require.Equal(t, Vote{
			AcquireReply: AcquireReply{
				Left: 7 * time.Millisecond, Server: 9, Queued: place > 0, Place: place, HolderKnown: true, Fence: fence, Value: " pod @1",
			},
			PauseIn: time.Duration(pause) * time.Millisecond, Rival: rival,
		}, v)
	}
}

func TestParseVoteWithoutRival(t *testing.T) {
	checkParser(t, ParseVote, map[string]Vote{
		"@0 0 0 - 7 5": {AcquireReply: AcquireReply{Acquired: true, Fence: 7, Server: 5}},
		"@4 3 0 - 0 0 5 0 0 ": {AcquireReply: AcquireReply{
			Server: 5, HolderKnown: true, Queued: true, Place: 4, Stagger: 8 * time.Millisecond,
		}},
		"@0 0 0 turn 0 0 5 0 0 ": {AcquireReply: AcquireReply{Server: 5, HolderKnown: true}, Reserved: true},
	}, "@x 0 0 - 7 5", "@0 0 0 - x")
}

func FuzzParseVote(f *testing.F) {
	for _, seed := range []string{"", "@", "5 5", "@0 0 0 - 5 5 1", "@2 99 40 turn 0 100 5 0 0 roll:", "@-1 -1 -1 - 0 -3 5 0 0 "} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, reply string) {
		v, err := ParseVote(reply)
		if err != nil {
			require.Zero(t, v)
		}
		require.True(t, !v.Acquired || v.Fence > 0)
		require.True(t, v.Place >= 0 && v.PauseIn >= 0 && v.Stagger >= 0)
	})
}
