package backend

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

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
