package redisserver

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// EnvTLS names a variable that makes every server, relay and client use TLS, and
// gives each client a full pool. go-redis cannot tell that an idle TLS connection
// is dead, so faults then look different.
const EnvTLS = "REDISLOCK_TLS"

// AllTLS reports whether EnvTLS is set.
func AllTLS() bool { return os.Getenv(EnvTLS) != "" }

// WithTLS makes a server accept only TLS. Its clients follow, but relays do not.
func WithTLS() Option { return func(s *Server) { s.tls = true } }

// Certificate returns the certificate of all servers, which is its own CA and
// also serves clients. It has a fixed key, so that child processes trust it too.
var Certificate = sync.OnceValue(func() tls.Certificate {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "redisserver"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Unix(1<<33, 0),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	der := must(x509.CreateCertificate(nil, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
})

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// TLSConfig returns a configuration that presents and trusts [Certificate].
func TLSConfig() *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(Certificate().Leaf)
	return &tls.Config{
		RootCAs: roots, ServerName: "127.0.0.1", Certificates: []tls.Certificate{Certificate()},
		CurvePreferences: []tls.CurveID{tls.X25519}, // the cheapest
	}
}

// ConfigFromEnv returns TLSConfig under EnvTLS, and otherwise nil.
func ConfigFromEnv() *tls.Config { return configIf(AllTLS()) }

func configIf(useTLS bool) *tls.Config {
	if useTLS {
		return TLSConfig()
	}
	return nil
}

// Dial connects to the server.
func (s *Server) Dial(ctx context.Context) (net.Conn, error) {
	return redis.NewDialer(&redis.Options{DialTimeout: adminTimeout, TLSConfig: configIf(s.tls)})(ctx, "tcp", s.Addr())
}

// listenArgs returns the arguments that open the server's port.
func (s *Server) listenArgs() ([]string, error) {
	port := strconv.Itoa(s.port)
	if !s.tls {
		return []string{"--port", port}, nil
	}
	file := filepath.Join(s.dir, "tls.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: Certificate().Leaf.Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(Certificate().PrivateKey))})...)
	return []string{
		"--port", "0", "--tls-port", port, "--tls-cert-file", file, "--tls-key-file", file, "--tls-ca-cert-file", file,
		"--tls-auth-clients", "optional", "--tls-replication", "yes", "--tls-cluster", "yes",
	}, os.WriteFile(file, text, 0o600)
}

// maxFill bounds FillPool, since the default pool grows with the number of cores.
const maxFill = 40

// FillPool opens all connections of c, and leaves them idle. It stops at the first
// error, since some tests have clients that cannot connect.
func FillPool(ctx context.Context, c *redis.Client) error {
	for range min(c.Options().PoolSize, maxFill) {
		conn := c.Conn()
		defer conn.Close()
		if err := conn.Ping(ctx).Err(); err != nil {
			return err
		}
	}
	return nil
}
