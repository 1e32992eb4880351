package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// writeCertificate writes name.crt and name.key to dir. Without an issuer the
// certificate is a self-signed CA.
func writeCertificate(t *testing.T, dir, name string, issuer *tls.Certificate, changes ...func(*x509.Certificate)) *tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	cert := &tls.Certificate{PrivateKey: key, Leaf: &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA:        issuer == nil, BasicConstraintsValid: true,
	}}
	for _, change := range changes {
		change(cert.Leaf)
	}
	issuer = cmp.Or(issuer, cert)
	certDER, err := x509.CreateCertificate(rand.Reader, cert.Leaf, issuer.Leaf, key.Public(), issuer.PrivateKey)
	require.NoError(t, err)
	cert.Certificate = append([][]byte{certDER}, issuer.Certificate...)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	for suffix, block := range map[string]*pem.Block{
		".crt": {Type: "CERTIFICATE", Bytes: certDER},
		".key": {Type: "PRIVATE KEY", Bytes: keyDER},
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name+suffix), pem.EncodeToMemory(block), 0o600))
	}
	return cert
}

// Diagnosing a silent server would delay every command by two seconds.
func TestOneAnsweringServerSparesTLSDiagnosis(t *testing.T) {
	t.Parallel()
	frozen := redisserver.NewRelay(t, startMock(t, nil).Addr())
	frozen.BlackHole(true)
	well := redisserver.NewRelay(t, startMock(t, nil).Addr())
	require.False(t, anyAnswers(t.Context(), []redislock.Client{frozen.Client(t)}))
	clients := []redislock.Client{frozen.Client(t), well.Client(t)}
	require.Eventually(t, func() bool { return anyAnswers(t.Context(), clients) }, waitTimeout, pollInterval)
}

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	server, dir := redisserver.Start(t), t.TempDir()
	if len(server.Do(t, "config", "get", "tls-port").([]any)) == 0 {
		t.Skip("redis-server was built without TLS")
	}
	ca := writeCertificate(t, dir, "ca", nil)
	writeCertificate(t, dir, "server", ca)
	writeCertificate(t, dir, "client", ca)
	writeCertificate(t, dir, "stranger", nil)
	for directive, file := range map[string]string{"tls-ca-cert-file": "ca.crt", "tls-cert-file": "server.crt", "tls-key-file": "server.key"} {
		server.Do(t, "config", "set", directive, filepath.Join(dir, file))
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	server.Do(t, "config", "set", "tls-port", listener.Addr().(*net.TCPAddr).Port)
	addr := listener.Addr().String()

	const all = "-cacert ca.crt -cert client.crt -key client.key"
	for _, c := range []struct {
		url, flags string
		status     int
		want       string
	}{
		{"rediss://" + addr, all, 0, ""},
		{"valkeys://" + addr, all, 0, ""},
		{addr, all, 0, ""},
		{"rediss://" + addr, "", 69, "needs -cacert"},
		{"rediss://" + addr, "-cacert ca.crt", 69, "requires a client certificate"},
		{"rediss://" + addr, "-cacert ca.crt -cert stranger.crt -key stranger.key", 69, "rejected the client certificate"},
		{"rediss://" + addr, "-cacert stranger.crt", 69, "the file of -cacert must have the CA"},
		{"rediss://" + strings.Replace(addr, "127.0.0.1", "localhost", 1), all, 69, "connect by a name that its certificate has"},
		{server.Addr(), all, 69, "use redis://, without -cacert"},
		{addr, "-cert client.crt", 64, "without -key"},
		{"redis://" + addr, "", 69, "requires TLS: use rediss://"},
		{"rediss://" + server.Addr(), "", 69, "redislock: " + server.Addr() + " does not use TLS"},
		{addr, "-cacert missing", 64, "no such file"},
		{addr, "-cacert ca.key", 64, "no PEM certificate"},
		{addr, "-key client.key", 64, "-key needs -cert"},
		{addr, "-cert client.crt -key server.key", 64, "does not match"},
	} {
		p := startShell(t, c.url, dir, "redislock "+c.flags+" run a -- true")
		require.Equal(t, c.status, p.wait(), "%+v: %s", c, &p.stderr)
		require.Contains(t, p.stderr.String(), c.want)
	}
}
