package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

func (s *servers) hasTLSFlags() bool {
	c := &s.certificates
	return c.caFile != "" || c.certFile != "" || c.keyFile != ""
}

// loadCertificates validates -cacert, -cert and -key, and reads their files.
func (s *servers) loadCertificates() error {
	c := &s.certificates
	verifies := func(a address) bool { return a.usesTLS() && !a.skipsVerification() }
	switch {
	case s.hasTLSFlags() && !slices.ContainsFunc(s.addresses, address.usesTLS):
		return usageErrorf("-cacert, -cert and -key need a TLS address: use rediss://")
	case c.caFile != "" && !slices.ContainsFunc(s.addresses, verifies):
		return usageErrorf("-cacert and skip_verify exclude each other")
	case c.keyFile != "" && c.certFile == "":
		return usageErrorf("-key needs -cert")
	}
	if err := c.load(); err != nil {
		return withStatus(statusUsage, err)
	}
	return nil
}

// dialer returns the default dialer of go-redis, except that each connection
// gets a new TLS configuration for a.
func (s *servers) dialer(a address, timeout time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		o := &redis.Options{DialTimeout: cmp.Or(timeout, 5*time.Second), TLSConfig: s.tlsConfig(a, addr)}
		return redis.NewDialer(o)(ctx, network, addr)
	}
}

// tlsConfig returns the TLS configuration for a new connection to addr, which is
// a or a node of the same deployment. It returns nil if a does not use TLS.
func (s *servers) tlsConfig(a address, addr string) *tls.Config {
	if !a.usesTLS() {
		return nil
	}
	config := s.certificates.config()
	config.ServerName = a.url.Hostname()
	config.InsecureSkipVerify = a.skipsVerification()
	if s.cluster || s.sentinel != "" {
		// The nodes may share one certificate, or each have its own.
		config.ServerName = s.addresses[0].url.Hostname()
		host, _, _ := net.SplitHostPort(addr)
		alsoAccept(config, host)
	}
	return config
}

// alsoAccept makes config accept a certificate for host as well as one for its
// ServerName. crypto/tls takes only one name, so this replaces its verification.
func alsoAccept(config *tls.Config, host string) {
	if config.InsecureSkipVerify || host == "" || host == config.ServerName {
		return
	}
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) error {
		chain := state.PeerCertificates // never empty for a client
		opts := x509.VerifyOptions{DNSName: host, Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
		if chain[0].VerifyHostname(config.ServerName) == nil {
			opts.DNSName = config.ServerName
		}
		for _, cert := range chain[1:] {
			opts.Intermediates.AddCert(cert)
		}
		if _, err := chain[0].Verify(opts); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
		return nil
	}
}

// checkTLS fails early if TLS cannot work with any of the servers. A plaintext
// Redis may never answer a handshake, so the first request would otherwise sit
// out every timeout and retry.
func (s *servers) checkTLS(ctx context.Context, clients []redislock.Client) error {
	if !s.addresses[0].usesTLS() || anyAnswers(ctx, clients) {
		return nil
	}
	if problems := s.diagnoseTLS(ctx); !slices.Contains(problems, nil) {
		return withStatus(statusNoRedis, errors.Join(problems...))
	}
	return nil
}

// anyAnswers reports whether one of the clients answers a ping promptly.
func anyAnswers(ctx context.Context, clients []redislock.Client) bool {
	pings := make(chan error, len(clients))
	for _, client := range clients {
		go func() { pings <- client.Process(ctx, redis.NewStatusCmd(ctx, "ping")) }()
	}
	timeout := time.After(500 * time.Millisecond)
	for range clients {
		select {
		case err := <-pings:
			if err == nil {
				return true
			}
		case <-timeout:
			return false
		}
	}
	return false
}

// diagnoseTLS returns, for each address, what is wrong with its TLS settings,
// or nil if it finds nothing. It sends no password.
func (s *servers) diagnoseTLS(ctx context.Context) []error {
	problems := make([]error, len(s.addresses))
	var wg sync.WaitGroup
	for i, a := range s.addresses {
		if a.network() == "tcp" {
			wg.Go(func() { problems[i] = s.diagnose(ctx, a) })
		}
	}
	wg.Wait()
	return problems
}

// pingReply excludes the generic error with which some TLS servers reject
// plaintext.
var pingReply = regexp.MustCompile(`^(\+PONG|-NOAUTH|-NOPERM|-DENIED|-LOADING)`)

func (s *servers) diagnose(ctx context.Context, a address) error {
	reply, _ := sendRaw(ctx, time.Second, a, nil, "PING")
	if pingReply.MatchString(reply) && !a.usesTLS() {
		return nil
	}

	config := cmp.Or(s.tlsConfig(a, a.String()), &tls.Config{ServerName: a.url.Hostname()})
	wantsCert := false
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		wantsCert = true
		if len(config.Certificates) == 0 {
			return new(tls.Certificate), nil
		}
		return &config.Certificates[0], nil
	}
	_, err := sendRaw(ctx, time.Second, a, config, "PING")
	var untrusted *tls.CertificateVerificationError
	speaksTLS := errors.As(err, &untrusted) || err == nil || wantsCert

	switch {
	case !speaksTLS && pingReply.MatchString(reply) && s.hasTLSFlags():
		return fmt.Errorf("%s does not use TLS: use redis://, without -cacert, -cert and -key", a)
	case !speaksTLS && pingReply.MatchString(reply):
		return fmt.Errorf("%s does not use TLS: use redis:// instead of rediss://", a)
	case speaksTLS && !a.usesTLS():
		return fmt.Errorf("%s requires TLS: use rediss:// instead of redis://", a)
	case errors.As(err, new(x509.HostnameError)):
		return fmt.Errorf("%s: %w; connect by a name that its certificate has", a, err)
	case errors.As(err, new(x509.CertificateInvalidError)):
		return fmt.Errorf("%s: %w; check its certificate, and the clock of this machine", a, err)
	case untrusted != nil && s.certificates.caFile != "":
		return fmt.Errorf("%s: %w; the file of -cacert must have the CA of its certificate", a, err)
	case untrusted != nil:
		return fmt.Errorf("%s: %w; a private CA needs -cacert", a, err)
	case !speaksTLS, err == nil, errors.Is(err, context.DeadlineExceeded):
		return nil
	case s.certificates.certFile == "":
		return fmt.Errorf("%s requires a client certificate: set -cert and -key", a)
	}
	return fmt.Errorf("%s rejected the client certificate: %w; check that -cert is valid, and from a CA that the server trusts", a, err)
}
