package main

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// In these tests, the first address has the host localhost, and the other nodes
// are announced as 127.0.0.1.

func onlyFor(name string) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, []string{name} }
}

func localhostURL(addr string) string {
	return "rediss://" + strings.Replace(addr, "127.0.0.1", "localhost", 1)
}

func presenting(cert *tls.Certificate) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{*cert}}
}

func TestCertificateOfAnnouncedNode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	issue := func(issuer *tls.Certificate, changes ...func(*x509.Certificate)) *tls.Certificate {
		return writeCertificate(t, dir, "node", issuer, changes...)
	}
	ca, foreign := writeCertificate(t, dir, "ca", nil), writeCertificate(t, dir, "foreign", nil)
	intermediate := writeCertificate(t, dir, "intermediate", ca, func(c *x509.Certificate) { c.IsCA = true })
	expired := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }
	forClients := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }
	first := issue(ca, onlyFor("localhost"))

	for name, c := range map[string]struct {
		cert    *tls.Certificate
		refusal string
	}{
		"its own host":            {issue(ca), ""},
		"the first host":          {first, ""},
		"an intermediate CA":      {issue(intermediate), ""},
		"another host":            {issue(ca, onlyFor("other.test")), "cannot validate certificate for 127.0.0.1"},
		"a foreign CA":            {issue(foreign), "unknown authority"},
		"the first host, foreign": {issue(foreign, onlyFor("localhost")), "unknown authority"},
		"expired":                 {issue(ca, expired), "expired"},
		"only for clients":        {issue(ca, forClients), "key usage"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sentinel := startMock(t, presenting(first))
			monitor(t, startMock(t, presenting(c.cert)), sentinel)
			url := localhostURL(sentinel.Addr())
			p := startShell(t, url, dir, "redislock -sentinel primary -cacert ca.crt run a -- true")
			if c.refusal != "" {
				require.Equal(t, 69, p.wait(), &p.stderr)
				require.Contains(t, p.stderr.String(), c.refusal)
				require.Contains(t, p.stderr.String(), "tls: failed to verify certificate")
				p = startShell(t, url+"?skip_verify=true", dir, "redislock -sentinel primary run a -- true")
			}
			require.Zero(t, p.wait(), &p.stderr)
		})
	}
}

func TestCertificateOfQuorumServerIsItsOwn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config := presenting(writeCertificate(t, dir, "node", writeCertificate(t, dir, "ca", nil), onlyFor("localhost")))
	urls := localhostURL(startMock(t, config).Addr()) + " " + startMock(t, config).Addr() + " " + startMock(t, config).Addr()
	p := startShell(t, urls, dir, "redislock -cacert ca.crt run a -- true")
	require.Equal(t, 69, p.wait(), &p.stderr)
	require.Contains(t, p.stderr.String(), "cannot validate certificate for 127.0.0.1")
}

// To package x509, an empty name matches every certificate.
func TestCertificateOfNodeWithoutHostIsVerified(t *testing.T) {
	config := &tls.Config{ServerName: "localhost"}
	alsoAccept(config, "")
	require.False(t, config.InsecureSkipVerify)
}

func TestCertificatePerClusterNode(t *testing.T) {
	t.Parallel()
	first, dir := redisserver.StartCluster(t, 3, 0, redisserver.WithTLS()).Nodes()[0], t.TempDir()
	// The others keep the certificate of redisserver, which is also the CA.
	ca, caFile := redisserver.Certificate(), first.Do(t, "config", "get", "tls-ca-cert-file").([]any)[1].(string)
	writeCertificate(t, dir, "first", &ca, func(c *x509.Certificate) { c.DNSNames = []string{"localhost"} })
	if first.Major() < 7 {
		t.Skip("CONFIG SET cannot replace a certificate together with its key")
	}
	first.Do(t, "config", "set", "tls-cert-file", filepath.Join(dir, "first.crt"), "tls-key-file", filepath.Join(dir, "first.key"))

	p := start(t, localhostURL(first.Addr()), "-cluster", "-cacert", caFile, "run", "{a}", "{b}", "{c}", "--", "true")
	require.Zero(t, p.wait(), &p.stderr)
}
