package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

func (s *servers) configureSentinel() error {
	if _, err := clientOptions(s.addresses, redis.ParseFailoverURL); err != nil {
		return err
	}
	if err := mergeSettings(s.addresses); err != nil {
		return err
	}
	// go-redis parses these parameters, but the client could not honor them.
	// A writable replica would grant a lock that the primary has granted too.
	parameters := s.addresses[0].url.Query()
	if cmp.Or(parameters.Get("master_name"), s.sentinel) != s.sentinel {
		return usageErrorf("-sentinel and the parameter master_name name different primaries")
	}
	for name, required := range map[string]bool{
		"route_by_latency": false, "route_randomly": false, "replica_only": false, "context_timeout_enabled": true,
	} {
		if value, err := strconv.ParseBool(parameters.Get(name)); err == nil && value != required {
			return usageErrorf("-sentinel does not support %s=%t", name, value)
		}
	}
	return nil
}

// failoverClient uses the URL's credentials for both the sentinels and the
// servers, unless its parameters name others for the servers.
func (s *servers) failoverClient() (*redis.Client, error) {
	all, err := clientOptions(s.addresses[:1], redis.ParseFailoverURL)
	if err != nil {
		return nil, err
	}
	o := all[0]
	for _, other := range s.addresses[1:] {
		o.SentinelAddrs = append(o.SentinelAddrs, other.String())
	}
	switch {
	case o.Password != "":
	case o.Username != "":
		o.Password = cmp.Or(s.envPassword, o.SentinelPassword, anyPassword)
	default:
		o.Username, o.Password = o.SentinelUsername, o.SentinelPassword
	}
	o.MasterName = s.sentinel
	o.ContextTimeoutEnabled = true
	s.abandonSilentSentinels(o)
	return redis.NewFailoverClient(o), nil
}

// abandonSilentSentinels sets the timeouts and retries that the URL left open.
//
// Suppose that a machine freezes with the primary and the sentinel in use. To
// find the new primary, go-redis asks that sentinel twice, each time with every
// retry, and only then the others. All of that counts as one dial. If the dial
// times out during the first question, the next starts over with the same
// sentinel. So a question must fail well within DialTimeout.
func (s *servers) abandonSilentSentinels(o *redis.FailoverOptions) {
	o.ReadTimeout = cmp.Or(o.ReadTimeout, time.Second)
	o.MaxRetries = cmp.Or(o.MaxRetries, -1) // none; the library has its own
	o.DialerRetries = cmp.Or(o.DialerRetries, 1)

	// A frozen machine also stalls a connection or its TLS handshake, so those
	// need a shorter limit than the whole dial.
	dialer := &net.Dialer{Timeout: max(0, cmp.Or(o.DialTimeout, 2*time.Second))}
	o.DialTimeout = 5 * max(dialer.Timeout, o.ReadTimeout)
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		config := s.tlsConfig(s.addresses[0], addr)
		if config == nil {
			return dialer.DialContext(ctx, network, addr)
		}
		return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, network, addr)
	}
}
