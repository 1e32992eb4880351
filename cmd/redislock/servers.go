package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock"
)

// servers describes the Redis deployment that stores the locks.
type servers struct {
	urls              []string // the values of -redis
	cluster           bool
	sentinel          string // the name of the primary
	prefix            string
	caCert, cert, key string
	nodeTimeout       duration

	envPassword string // the value of REDISCLI_AUTH

	// Set by configure.
	addresses []address
	baseTLS   *tls.Config // the certificates from the flags
}

// String lists the servers by host and port.
func (s *servers) String() string {
	var all []string
	for _, a := range s.addresses {
		all = append(all, a.String())
	}
	return strings.Join(all, " ")
}

// locker returns a Locker for a subcommand that holds no lock.
func (s *servers) locker() (*redislock.Locker, error) {
	return s.connect(context.Background(), defaultTTL)
}

// connect returns a Locker for leases of ttl.
func (s *servers) connect(ctx context.Context, ttl time.Duration, opts ...redislock.Option) (*redislock.Locker, error) {
	if err := s.configure(os.Getenv("REDIS_URL")); err != nil {
		return nil, err
	}
	s.envPassword = os.Getenv("REDISCLI_AUTH")
	s.resolveCredentials(ctx)
	clients, err := s.clients()
	if err != nil {
		return nil, err
	}
	// The library's default node timeout suits a service next to its servers.
	// A command may run anywhere, and prefers a slow answer to none.
	nodeTimeout := cmp.Or(s.nodeTimeout.value, min(max(ttl/6, 5*time.Millisecond), time.Second))
	opts = append(opts, redislock.WithPrefix(s.prefix), redislock.WithNodeTimeout(nodeTimeout))
	var locker *redislock.Locker
	if len(clients) == 1 {
		locker = redislock.New(clients[0], opts...)
	} else if locker, err = redislock.NewQuorum(clients, opts...); err != nil {
		return nil, withStatus(statusUsage, err)
	}
	return locker, s.checkTLS(ctx, clients[0])
}

// configure validates the flags and the value of REDIS_URL. It sends nothing.
func (s *servers) configure(variable string) (err error) {
	bareScheme := "redis"
	if s.hasTLSFlags() {
		bareScheme = "rediss"
	}
	if s.addresses, err = parseAddresses(s.urls, variable, bareScheme); err != nil {
		return err
	}
	switch {
	case s.cluster && s.sentinel != "":
		err = usageErrorf("-cluster and -sentinel exclude each other")
	case strings.Contains(s.sentinel, "://"):
		err = usageErrorf("-sentinel takes the name of the primary; pass the URLs of the sentinels with -redis")
	case s.cluster:
		err = s.configureCluster()
	case s.sentinel != "":
		err = s.configureSentinel()
	default:
		_, err = clientOptions(s.addresses, redis.ParseURL)
	}
	if err != nil {
		return err
	}
	return s.loadCertificates()
}

// clients returns one client, or one for each server of a quorum.
func (s *servers) clients() ([]redislock.Client, error) {
	switch {
	case s.cluster:
		client, err := s.clusterClient()
		return []redislock.Client{client}, err
	case s.sentinel != "":
		client, err := s.failoverClient()
		return []redislock.Client{client}, err
	}
	all, err := clientOptions(s.addresses, redis.ParseURL)
	var clients []redislock.Client
	for i, o := range all {
		o.TLSConfig = s.tlsConfig(s.addresses[i])
		o.ContextTimeoutEnabled = true
		o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
		clients = append(clients, redis.NewClient(o))
	}
	return clients, err
}

func (s *servers) configureCluster() error {
	if _, err := clientOptions(s.addresses, redis.ParseClusterURL); err != nil {
		return err
	}
	for _, a := range s.addresses {
		if cmp.Or(a.database(), "0") != "0" { // go-redis ignores it
			return usageErrorf("-cluster supports only database 0")
		}
	}
	return mergeSettings(s.addresses)
}

func (s *servers) clusterClient() (*redis.ClusterClient, error) {
	all, err := clientOptions(s.addresses[:1], redis.ParseClusterURL)
	if err != nil {
		return nil, err
	}
	o := all[0]
	for _, other := range s.addresses[1:] {
		o.Addrs = append(o.Addrs, other.String())
	}
	o.TLSConfig = s.tlsConfig(s.addresses[0])
	o.ContextTimeoutEnabled = true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	return redis.NewClusterClient(o), nil
}

// drain waits for the releases and withdrawals that run in the background.
// Exiting before them would leave a name taken until its lease ends.
func (s *servers) drain(locker *redislock.Locker) {
	ctx, cancel := context.WithTimeout(context.Background(), max(2*time.Second, 2*s.nodeTimeout.value))
	defer cancel()
	_ = locker.Drain(ctx) // what is left on an unreachable server expires
}

// explain adds an exit status and advice to an error from the library.
func (s *servers) explain(err error) error {
	status := statusOf(err)
	var reply redis.Error
	switch {
	case status == statusUsage:
		err = s.withLockName(err)
	case status == statusNoRedis && !errors.As(err, &reply):
		advice := errors.Join(s.diagnoseTLS(context.Background())...)
		err = errors.Join(err, cmp.Or(advice, fmt.Errorf("no answer from %s: set REDIS_URL or -redis if that is wrong", s)))
	}
	return withStatus(status, err)
}

// withLockName replaces the operation and key in err with the name of the lock.
func (s *servers) withLockName(err error) error {
	var cause *redislock.Error
	if !errors.As(err, &cause) {
		return err
	}
	return fmt.Errorf("%q: %w", strings.TrimPrefix(cause.Key, s.prefix), cause.Err)
}
