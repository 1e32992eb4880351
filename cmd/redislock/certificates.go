package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
)

// certificates holds the contents of the files named by -cacert, -cert and
// -key. A run can wait or work for longer than a certificate is valid, so they
// are read again for each connection.
type certificates struct {
	caFile, certFile, keyFile string

	mu      sync.Mutex
	roots   *x509.CertPool
	pair    []tls.Certificate // empty without -cert
	problem error             // why the latest reading failed
}

// load reads the files for the first time.
func (c *certificates) load() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.readRoots(), c.readPair())
}

// config returns a configuration with the present contents of the files.
//
// A renewal replaces the certificate and its key one after the other, and for a
// moment they do not match. Files that cannot be used therefore keep their last
// contents, which are probably still valid. So does a pipe, as in -key <(...),
// which can be read only once.
func (c *certificates) config() *tls.Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	var rootsErr, pairErr error
	if !isSpecialFile(c.caFile) {
		rootsErr = c.readRoots()
	}
	if !isSpecialFile(c.certFile) && !isSpecialFile(c.keyFile) {
		pairErr = c.readPair()
	}
	c.problem = errors.Join(rootsErr, pairErr)
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: c.roots, Certificates: c.pair}
}

// stale returns an error if the latest connection had to use earlier contents.
func (c *certificates) stale() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.problem == nil {
		return nil
	}
	return fmt.Errorf("the earlier certificates are in use until this is fixed: %w", c.problem)
}

func (c *certificates) readRoots() error {
	if c.caFile == "" {
		return nil
	}
	pem, err := os.ReadFile(c.caFile)
	if err != nil {
		return fmt.Errorf("-cacert: %w", maskPath(err))
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("-cacert: %s contains no PEM certificate", c.caFile)
	}
	c.roots = roots
	return nil
}

func (c *certificates) readPair() error {
	if c.certFile == "" {
		return nil
	}
	pair, err := tls.LoadX509KeyPair(c.certFile, cmp.Or(c.keyFile, c.certFile))
	switch {
	case err == nil:
		c.pair = []tls.Certificate{pair}
		return nil
	case c.keyFile == "":
		return fmt.Errorf("-cert: %w; without -key, the file needs both the certificate and its key", maskPath(err))
	}
	return fmt.Errorf("-cert and -key: %w", maskPath(err))
}

func isSpecialFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular()
}
