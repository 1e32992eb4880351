package main

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// A rotation is a deployment of mocks whose certificates can be replaced. It
// has a standby for the name "a", which is taken.
type rotation struct {
	t             *testing.T
	dir           string // has the standby's files
	stores, given []*mockServer
	standby       *process

	mu       sync.Mutex
	cert     tls.Certificate
	clientCA *x509.CertPool
	conns    []net.Conn
}

func startRotation(t *testing.T, mode, ttl string) *rotation {
	r := &rotation{t: t, dir: t.TempDir()}
	r.renewServerCA(r.dir)
	r.renewClientCA(r.dir)
	config := &tls.Config{ClientAuth: tls.RequireAnyClientCert, GetCertificate: r.accept, VerifyConnection: r.verify}
	for range map[string]int{"one": 1, "quorum": 3, "cluster": 1, "sentinel": 2}[mode] {
		r.given = append(r.given, startMock(t, config))
	}
	if r.stores = r.given; mode == "sentinel" {
		r.stores = []*mockServer{startMock(t, config)}
		monitor(t, r.stores[0], r.given...)
	}
	for _, m := range slices.Concat(r.given, r.stores) {
		m.RequireUserAuth("app", "secret")
	}
	urls := ""
	for _, m := range r.given {
		urls += " rediss://app:secret@" + m.Addr()
	}
	for _, m := range r.stores {
		require.NoError(t, m.Set("lock:a", "holder"))
	}
	r.standby = startShell(t, urls, r.dir, "exec redislock -cacert ca.crt -cert client.crt -key client.key "+
		map[string]string{"quorum": "-node-timeout 3s", "cluster": "-cluster", "sentinel": "-sentinel primary"}[mode]+" run -ttl "+ttl+" a -- echo took over")
	require.Eventually(t, func() bool { return slices.ContainsFunc(r.stores, hasWaiter) }, waitTimeout, pollInterval, "%s", &r.standby.stderr)
	return r
}

func hasWaiter(m *mockServer) bool {
	return slices.ContainsFunc(m.Keys(), func(key string) bool { return strings.HasSuffix(key, ":queue") })
}

func rejectLogins(servers []*mockServer, on bool) {
	for _, m := range servers {
		m.rejecting.Store(on)
	}
}

func (r *rotation) accept(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns = append(r.conns, hello.Conn)
	cert := r.cert
	return &cert, nil
}

func (r *rotation) verify(state tls.ConnectionState) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: r.clientCA})
	return err
}

// renewServerCA certifies the servers by a new CA, and writes that to dir.
func (r *rotation) renewServerCA(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	writeCertificate(r.t, dir, "server", writeCertificate(r.t, dir, "ca", nil))
	var err error
	r.cert, err = tls.LoadX509KeyPair(dir+"/server.crt", dir+"/server.key")
	require.NoError(r.t, err)
}

// renewClientCA makes the servers trust only a new CA, and writes a client
// certificate from it to dir.
func (r *rotation) renewClientCA(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	writeCertificate(r.t, dir, "client", writeCertificate(r.t, dir, "client-ca", nil))
	pem, err := os.ReadFile(dir + "/client-ca.crt")
	require.NoError(r.t, err)
	r.clientCA = x509.NewCertPool()
	r.clientCA.AppendCertsFromPEM(pem)
}

// dropAndRelease closes every connection, and then frees the name.
func (r *rotation) dropAndRelease() {
	r.mu.Lock()
	for _, conn := range r.conns {
		_ = conn.Close()
	}
	r.mu.Unlock()
	for _, m := range r.stores {
		m.Del("lock:a")
	}
}

func requireTakesOver(t *testing.T, standby *process) {
	t.Helper()
	require.Zero(t, standby.wait(), "%s", &standby.stderr)
	require.Equal(t, "took over\n", standby.stdout.String())
}

func requireGivesUp(t *testing.T, standby *process, want string) {
	t.Helper()
	require.Equal(t, statusNoRedis, standby.wait(), "%s", &standby.stderr)
	require.Empty(t, standby.stdout.String())
	require.Contains(t, standby.stderr.String(), "the credentials have been rejected for")
	require.Contains(t, standby.stderr.String(), want)
	require.NotContains(t, standby.stderr.String(), "secret")
	require.NotRegexp(t, "still waiting.*"+regexp.QuoteMeta(want), standby.stderr.String(), "the rejection is also reported as an outage")
}

func TestStandbyReadsRenewedCertificates(t *testing.T) {
	t.Parallel()
	for mode := range strings.FieldsSeq(allModes) {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			r := startRotation(t, mode, "1m")
			r.renewClientCA(r.dir)
			r.renewServerCA(r.dir)
			r.dropAndRelease()
			requireTakesOver(t, r.standby)
		})
	}
}

func TestStandbyKeepsCertificatesWhileFilesAreUnusable(t *testing.T) {
	t.Parallel()
	r := startRotation(t, "one", "1m")
	require.NoError(t, os.Remove(r.dir+"/ca.crt"))
	require.NoError(t, os.Rename(r.dir+"/server.key", r.dir+"/client.key"))
	r.dropAndRelease()
	requireTakesOver(t, r.standby)
}

func TestStandbyExitsWhenCredentialsStayRejected(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		modes  string
		rotate func(r *rotation)
		want   string
	}{
		"client certificate": {allModes, func(r *rotation) { r.renewClientCA(r.t.TempDir()) }, "remote error: tls"},
		"CA":                 {allModes, func(r *rotation) { r.renewServerCA(r.t.TempDir()) }, "failed to verify certificate"},
		"password":           {allModes, func(r *rotation) { rejectLogins(r.stores, true) }, "REDISCLI_AUTH"},
		"sentinel password":  {"sentinel", func(r *rotation) { rejectLogins(r.given, true) }, "REDISCLI_AUTH"},
		"majority":           {"quorum", func(r *rotation) { r.stores[0].Close(); rejectLogins(r.stores[2:], true) }, "REDISCLI_AUTH"},
		"unusable files": {"one", func(r *rotation) {
			r.renewClientCA(r.dir)
			require.NoError(r.t, os.Remove(r.dir+"/client.key"))
		}, "client.key: no such file"},
	} {
		for mode := range strings.FieldsSeq(c.modes) {
			t.Run(name+" on "+mode, func(t *testing.T) {
				t.Parallel()
				r := startRotation(t, mode, "2s")
				c.rotate(r)
				r.dropAndRelease()
				requireGivesUp(t, r.standby, c.want)
			})
		}
	}
}

// The standby has the time to check its credentials for several TTLs.
func TestStandbyOutlastsRejectionByMinority(t *testing.T) {
	t.Parallel()
	r := startRotation(t, "quorum", "2s")
	rejectLogins(r.stores[:1], true)
	free, taken := r.stores[1], r.stores[2]
	r.stores = []*mockServer{free} // the two that answer then disagree
	r.dropAndRelease()
	checks := func() int { return strings.Count(taken.requests.String(), ":holders:fence:queue\n") }
	before := checks()
	require.Eventually(t, func() bool { return checks() > before+6 }, waitTimeout, pollInterval, "%s", &r.standby.stderr)
	require.NotRegexp(t, "giving up|gave up", r.standby.stderr.String())
}

// These cases depend on how a real server rejects a connection.
func TestStandbyExitsWhenRealServerRejectsIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ userinfo, change, want string }{
		"password required": {"", "acl setuser default off", "set REDISCLI_AUTH"},
		"password changed":  {"app:secret@", "acl setuser app resetpass >new", "WRONGPASS"},
		"user deleted":      {"app:secret@", "acl deluser app", "WRONGPASS"},
		"database denied":   {"app:secret@", "acl setuser app -select", "NOPERM"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redisserver.Start(t)
			server.Do(t, "acl", "setuser", "app", "on", ">secret", "allkeys", "allchannels", "+@all")
			url := "redis://" + c.userinfo + server.Addr() + "/1"
			startHolder(t, url, "-ttl=10m", "a")
			standby := start(t, url, "run", "-ttl=2s", "a", "--", "echo", "took over")
			waitForQueue(t, url, "a")

			admin := server.Client(t).Conn()
			defer admin.Close()
			for _, line := range []string{c.change, "client kill type normal", "client kill type pubsub"} {
				var args []any
				for word := range strings.FieldsSeq(line) {
					args = append(args, word)
				}
				require.NoError(t, admin.Do(t.Context(), args...).Err())
			}
			requireGivesUp(t, standby, c.want)
		})
	}
}

// A change of passwords can reject the old one for a moment.
func TestStandbyOutlastsBriefRejection(t *testing.T) {
	t.Parallel()
	r := startRotation(t, "one", "1m")
	rejectLogins(r.stores, true)
	r.dropAndRelease()
	r.standby.waitFor(&r.standby.stderr, "the credentials are rejected")
	rejectLogins(r.stores, false)
	requireTakesOver(t, r.standby)
}

func TestStandbyReportsAndOutlastsOutage(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	require.NoError(t, server.Set("lock:a", "holder"))
	relay := redisserver.NewRelay(t, server.Addr())
	standby := start(t, relay.Addr(), "run", "a", "--", "echo", "took over")
	require.Eventually(t, func() bool { return hasWaiter(server) }, waitTimeout, pollInterval)
	relay.Refuse(true)
	relay.Cut()
	server.Del("lock:a")
	standby.waitFor(&standby.stderr, `still waiting for "a", although Redis does not serve`)
	relay.Refuse(false)
	requireTakesOver(t, standby)
	require.Equal(t, 1, strings.Count(standby.stderr.String(), "\n"), "%s", &standby.stderr)
}

// A second reading would block, or take the command's input.
func TestCertificateFromPipe(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := startMock(t, serverTLS(t, dir))
	p := startShell(t, server.Addr(), dir, "mkfifo pipe; cat ca.crt >pipe & exec redislock -cacert pipe run a -- true")
	require.Zero(t, p.wait(), "%s", &p.stderr)
}
