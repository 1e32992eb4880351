package main

import (
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/require"
)

// A mockServer is a miniredis that records its requests, can freeze, and can
// act as a sentinel. Its keys expire in real time.
type mockServer struct {
	*miniredis.Miniredis
	requests output // one line for each, in lower case
	frozen   atomic.Bool
	// rejecting makes every login fail. Changing the password of a running
	// miniredis is a data race.
	rejecting atomic.Bool
}

// startMock starts a mockServer, with TLS unless config is nil.
func startMock(t *testing.T, config *tls.Config) *mockServer {
	t.Helper()
	m := &mockServer{Miniredis: miniredis.NewMiniRedis()}
	m.ClockTTL(true)
	stall := func() {
		if m.frozen.Load() {
			<-t.Context().Done()
		}
	}
	if config == nil {
		require.NoError(t, m.Start())
	} else {
		config = config.Clone()
		config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { stall(); return nil, nil }
		require.NoError(t, m.StartTLS(config))
	}
	t.Cleanup(m.Close)
	require.NoError(t, m.Server().Register("READONLY", func(peer *server.Peer, _ string, _ []string) { peer.WriteOK() }))
	m.Server().SetPreHook(func(peer *server.Peer, name string, args ...string) bool {
		stall()
		_, _ = m.requests.Write([]byte(strings.ToLower(name+" "+strings.Join(args, " ")) + "\n"))
		if m.rejecting.Load() && (name == "HELLO" || name == "AUTH") {
			peer.WriteError("WRONGPASS invalid username-password pair or user is disabled.")
			return true
		}
		return false
	})
	return m
}

// monitor makes sentinels report primary, and returns a function that makes
// them report another.
func monitor(t *testing.T, primary *mockServer, sentinels ...*mockServer) (promote func(*mockServer)) {
	t.Helper()
	var mu sync.Mutex
	for _, s := range sentinels {
		require.NoError(t, s.Server().Register("SENTINEL", func(peer *server.Peer, _ string, args []string) {
			mu.Lock()
			defer mu.Unlock()
			if args[0] == "get-master-addr-by-name" {
				host, port, _ := net.SplitHostPort(primary.Addr())
				peer.WriteStrings([]string{host, port})
				return
			}
			peer.WriteLen(len(sentinels))
			for _, other := range sentinels {
				peer.WriteStrings([]string{"ip", other.Host(), "port", other.Port()})
			}
		}))
	}
	return func(next *mockServer) {
		mu.Lock()
		defer mu.Unlock()
		primary = next
	}
}

// serverTLS writes ca.crt, client.crt and client.key to dir, and returns the
// configuration of a server that this CA has certified.
func serverTLS(t *testing.T, dir string) *tls.Config {
	t.Helper()
	ca := writeCertificate(t, dir, "ca", nil)
	writeCertificate(t, dir, "client", ca)
	writeCertificate(t, dir, "server", ca)
	pair, err := tls.LoadX509KeyPair(dir+"/server.crt", dir+"/server.key")
	require.NoError(t, err)
	return &tls.Config{Certificates: []tls.Certificate{pair}}
}
