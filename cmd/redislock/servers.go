package main

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock"
)

// servers describes the Redis deployment that stores the locks.
type servers struct {
	urls         []string // the values of -redis
	cluster      bool
	sentinel     string // the name of the primary
	prefix       string
	certificates certificates
	nodeTimeout  duration
	replicas     int

	envPassword string    // the value of REDISCLI_AUTH or VALKEYCLI_AUTH
	addresses   []address // set by configure
}

// String lists the servers by host and port.
func (s *servers) String() string {
	var all []string
	for _, a := range s.addresses {
		all = append(all, a.String())
	}
	return strings.Join(all, " ")
}

func (s *servers) isQuorum() bool { return len(s.addresses) > 1 && !s.cluster && s.sentinel == "" }

// locker returns a Locker for a subcommand that holds no lock.
func (s *servers) locker() (*redislock.Locker, error) {
	return s.connect(context.Background(), defaultTTL, noRetry)
}

// connect returns a Locker for leases of ttl.
func (s *servers) connect(ctx context.Context, ttl time.Duration, retry retryFunc, opts ...redislock.Option) (*redislock.Locker, error) {
	if err := s.configure(os.Getenv("REDIS_URL")); err != nil {
		return nil, err
	}
	s.envPassword = cmp.Or(os.Getenv("REDISCLI_AUTH"), os.Getenv("VALKEYCLI_AUTH"))
	s.resolveCredentials(ctx, retry)
	clients, err := s.clients()
	if err != nil {
		return nil, err
	}
	if s.nodeTimeout.given {
		opts = append(opts, redislock.WithNodeTimeout(s.nodeTimeout.value))
	}
	opts = append([]redislock.Option{
		redislock.WithPrefix(s.prefix),
		redislock.WithStrictReplicas(s.replicas, replicaTimeout(clients[0], ttl)),
		redislock.WithLogger(nil), // the command words its own messages
	}, opts...)
	var locker *redislock.Locker
	if len(clients) == 1 {
		locker = redislock.New(clients[0], opts...)
	} else if locker, err = redislock.NewQuorum(clients, opts...); err != nil {
		if isRejection(err) {
			return nil, s.explain(err)
		}
		return nil, usageErrorf("%s", inFlags(err.Error()))
	}
	return locker, s.checkTLS(ctx, clients)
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
	case s.replicas > 0 && len(s.addresses) > 1:
		err = usageErrorf("-replicas is not for a quorum; several addresses form one unless -cluster or -sentinel is given")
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
		o.Dialer = s.dialer(s.addresses[i], o.DialTimeout)
		o.ContextTimeoutEnabled = true
		o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
		clients = append(clients, redis.NewClient(o))
	}
	return clients, err
}

func (s *servers) configureCluster() error {
	if _, err := clientOptions(s.addresses, parseClusterURL); err != nil {
		return err
	}
	for _, a := range s.addresses {
		if cmp.Or(a.database(), "0") != "0" { // go-redis ignores it
			return usageErrorf("-cluster supports only database 0")
		}
	}
	return mergeSettings(s.addresses)
}

// parseClusterURL is like redis.ParseClusterURL, but accepts skip_verify as the
// other parsers of go-redis do. It is tlsConfig that applies it.
func parseClusterURL(text string) (*redis.ClusterOptions, error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, err
	}
	if parameters := u.Query(); u.Scheme == "rediss" && parameters.Has("skip_verify") {
		if _, err := strconv.ParseBool(cmp.Or(parameters.Get("skip_verify"), "false")); err != nil {
			return nil, errors.New("redis: invalid skip_verify boolean")
		}
		parameters.Del("skip_verify")
		u.RawQuery = parameters.Encode()
	}
	return redis.ParseClusterURL(u.String())
}

func (s *servers) clusterClient() (*redis.ClusterClient, error) {
	all, err := clientOptions(s.addresses[:1], parseClusterURL)
	if err != nil {
		return nil, err
	}
	o := all[0]
	for _, other := range s.addresses[1:] {
		o.Addrs = append(o.Addrs, other.String())
	}
	o.Dialer = s.dialer(s.addresses[0], o.DialTimeout)
	o.ContextTimeoutEnabled = true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	return redis.NewClusterClient(o), nil
}

// drain waits for the releases and withdrawals that run in the background.
// Exiting before them would leave a name taken until its lease ends.
func (s *servers) drain(locker *redislock.Locker) { s.drainUntil(context.Background(), locker) }

// drainUntil is like drain, but also returns when ctx ends.
func (s *servers) drainUntil(ctx context.Context, locker *redislock.Locker) {
	ctx, cancel := context.WithTimeout(ctx, max(2*time.Second, 2*s.nodeTimeout.value))
	defer cancel()
	_ = locker.Drain(ctx) // what is left on an unreachable server expires
}
