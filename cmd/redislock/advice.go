package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// explain adds an exit status and advice to an error from the library.
func (s *servers) explain(err error) error {
	status := statusOf(err)
	switch status {
	case statusUsage:
		err = s.withLockName(err)
	case statusNoRedis:
		err = errors.Join(err, s.advise(err), s.certificates.stale())
	}
	return withStatus(status, errors.New(inFlags(err.Error())))
}

// withLockName replaces the operation and key in err with the name of the lock.
func (s *servers) withLockName(err error) error {
	var cause *redislock.Error
	if !errors.As(err, &cause) {
		return err
	}
	return fmt.Errorf("%q: %w", strings.TrimPrefix(cause.Key, s.prefix), cause.Err)
}

// compareMasterName is the library's advice if the sentinels do not know the
// primary.
const compareMasterName = "compare MasterName with"

// inFlags rewrites the library's advice, which names its Go API. It drops the
// choice of a client, which advise covers.
var inFlags = strings.NewReplacer(
	", so use redis.NewClient", "",
	", so use redis.NewClusterClient", "",
	", so use redis.NewFailoverClient", "",
	"redislock: NewQuorum: ", "",
	"WithLimit on a quorum", "-limit on a quorum",
	"use WithStrictReplicas", "use -replicas",
	"set WithNodeTimeout", "set -node-timeout",
	"with WithNodeTimeout", "with -node-timeout",
	compareMasterName, "compare -sentinel with",
	"into WithPrefix", "into -prefix",
	"in redis.FailoverOptions, set ReadTimeout", "in the URL, set read_timeout",
	" and keep DialTimeout above it", "",
	"MaxRetries to -1, DialerRetries to 1, and a Dialer with a timeout of 1s", "max_retries to -1 and dialer_retries to 1",
).Replace

var (
	noPassword    = regexp.MustCompile(`^NOAUTH`)
	wrongPassword = regexp.MustCompile(`^(WRONGPASS|ERR (invalid password|Client sent AUTH|AUTH))`)
	// A user who may not run these commands cannot set up a connection.
	setupDenied = regexp.MustCompile(`^NOPERM.* '(select|client|readonly|cluster|sentinel)\b`)
	wrongType   = regexp.MustCompile(`^WRONGTYPE`)
	outOfMemory = regexp.MustCompile(`^OOM`)
	readOnly    = regexp.MustCompile(`\bREADONLY\b`)
)

// isRejection reports whether a server refused the password, user or
// certificate of this process, or this process the certificate of a server.
func isRejection(err error) bool {
	isAlert := func(err error) bool {
		var op *net.OpError
		return errors.As(err, &op) && op.Op == "remote error"
	}
	return hasReply(err, noPassword) || hasReply(err, wrongPassword) || hasReply(err, setupDenied) ||
		hasCause(err, isAlert) || errors.As(err, new(*tls.CertificateVerificationError))
}

// hasReply reports whether err wraps an error reply that matches pattern.
func hasReply(err error, pattern *regexp.Regexp) bool {
	return hasCause(err, func(err error) bool {
		var reply redis.Error
		return errors.As(err, &reply) && pattern.MatchString(reply.Error())
	})
}

// hasCause reports whether any error in the tree of err matches. errors.As
// would see only the first server of a quorum, or the first sentinel.
func hasCause(err error, match func(error) bool) bool {
	if several, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(several.Unwrap(), func(err error) bool { return hasCause(err, match) })
	}
	return err != nil && (match(err) || hasCause(errors.Unwrap(err), match))
}

// advise returns what to do about a request that failed with err, or nil. It
// may ask the servers, which takes up to three seconds.
func (s *servers) advise(err error) error {
	switch {
	case hasReply(err, noPassword):
		return errors.New("a password is needed: set REDISCLI_AUTH, or put it in the URL")
	case hasReply(err, wrongPassword):
		return errors.New("check the user and password in the URL; if it has no password, check REDISCLI_AUTH or VALKEYCLI_AUTH")
	case hasReply(err, wrongType):
		return errors.New("another program uses this key: choose another name or -prefix")
	case hasReply(err, outOfMemory):
		return errors.New("the server is full: free memory there, or raise its maxmemory")
	case strings.Contains(err.Error(), compareMasterName), errors.Is(err, redislock.ErrNotReplicated):
		return nil
	}
	var silent []string
	for _, g := range s.greet() {
		if advice := s.wrongKind(g); advice != nil {
			return advice
		}
		switch {
		case g.role == "replica" && !s.cluster && hasReply(err, readOnly):
			return fmt.Errorf("%s is a replica: give the address of its primary, or use -sentinel", g)
		case !g.answered:
			silent = append(silent, g.String())
		}
	}
	if errors.As(err, new(redis.Error)) {
		return nil
	}
	if problems := errors.Join(s.diagnoseTLS(context.Background())...); problems != nil {
		return problems
	}
	var network interface{ Timeout() bool }
	switch {
	case isRejection(err):
		return errors.New("check the certificates: those of the servers, -cacert, -cert and -key")
	case len(silent) > 0:
		return fmt.Errorf("no answer from %s: set REDIS_URL or -redis if that is wrong", strings.Join(silent, " "))
	case !errors.As(err, &network):
	case s.cluster || s.sentinel != "":
		return fmt.Errorf("%s can be reached: check that the announced address of each primary can be, too", s)
	case len(s.addresses) > 1 && s.nodeTimeout.given && network.Timeout():
		return errors.New("if the servers are slow or far away, raise -node-timeout")
	}
	return nil
}

// The modes of a server, as HELLO reports them.
const (
	modeStandalone = "standalone"
	modeCluster    = "cluster"
	modeSentinel   = "sentinel"
)

// A greeting is what the server at an address says about itself.
type greeting struct {
	address
	answered   bool
	mode, role string // empty if unknown
}

// wrongKind returns advice if the flags do not suit the server.
func (s *servers) wrongKind(g greeting) error {
	switch {
	case g.mode == modeSentinel && s.sentinel == "":
		return fmt.Errorf("%s is a sentinel: use -sentinel NAME, with the name of the primary", g)
	case g.mode == modeCluster && !s.cluster:
		return fmt.Errorf("%s is a node of a Redis Cluster: use -cluster", g)
	case g.mode == modeStandalone && s.cluster:
		return fmt.Errorf("%s is not a node of a Redis Cluster: leave out -cluster", g)
	case g.mode == modeStandalone && s.sentinel != "":
		return fmt.Errorf("%s is not a sentinel: give the addresses of the sentinels, or leave out -sentinel", g)
	}
	return nil
}

// greet sends HELLO, which needs no permission, to each address. It waits for
// one second at most.
func (s *servers) greet() []greeting {
	const timeout = time.Second
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	all := make([]greeting, len(s.addresses))
	var wg sync.WaitGroup
	for i, a := range s.addresses {
		wg.Go(func() {
			password, _ := a.url.User.Password()
			client := redis.NewClient(&redis.Options{
				Network: a.network(), Addr: a.String(), TLSConfig: s.tlsConfig(a, a.String()), Username: a.url.User.Username(), Password: password,
				Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, DialTimeout: timeout, DialerRetries: 1, MaxRetries: -1,
			})
			defer client.Close()
			hello := redis.NewMapStringInterfaceCmd(ctx, "hello", 2)
			err := client.Process(ctx, hello)
			all[i] = greeting{address: a, answered: err == nil || errors.As(err, new(redis.Error))}
			all[i].mode, _ = hello.Val()["mode"].(string)
			all[i].role, _ = hello.Val()["role"].(string)
		})
	}
	wg.Wait()
	return all
}

// warnOfPartialList warns if a listing would silently miss the other nodes of
// a cluster.
func (s *servers) warnOfPartialList() {
	if s.cluster || s.sentinel != "" {
		return
	}
	for _, g := range s.greet() {
		if g.mode == modeCluster {
			warnf("warning: the list may be incomplete, since %v", s.wrongKind(g))
			return
		}
	}
}
