package backend

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
)

func TestEndedTicketsKeepOnlyRecentTokens(t *testing.T) {
	const tokens = 50_000
	var e endedTickets
	for i := range tokens {
		e.add(protocol.Spec{Token: protocol.NewToken(fmt.Sprint(i)), Metadata: "large"}, protocol.MinHold{})
	}
	require.Less(t, len(e.newer)+len(e.older), 10_000)
	for i := tokens - 3000; i < tokens; i++ {
		ticket, ok := e.find(fmt.Sprint(i))
		require.True(t, ok, i)
		require.Empty(t, ticket.spec.Metadata)
	}
}

func TestOrdinaryReleasesDoNotDisplaceWithdrawal(t *testing.T) {
	var s Single
	end := func(token string, released bool) {
		c := s.Claim(protocol.Spec{Token: protocol.NewToken(token)}).(*singleClaim)
		c.ticketSent("inbox")
		c.queued, c.releasing = true, released
		c.cleanUp(cleanup.CallerLeft)
	}
	end("withdrawn", false)
	for i := range 20_000 {
		end(fmt.Sprint(i), true)
	}
	for _, token := range []string{"withdrawn", "19999"} {
		_, ok := s.findEnded(token)
		require.True(t, ok, token)
	}
}
