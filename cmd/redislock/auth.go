package main

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"time"
)

// anyPassword logs in a user who needs no password. Redis accepts any for such
// a user, and without one go-redis would stay the default user.
const anyPassword = "nopass"

// resolveCredentials completes the addresses that have no password.
func (s *servers) resolveCredentials(ctx context.Context, retry retryFunc) {
	fallback := cmp.Or(s.envPassword, anyPassword)
	ambiguous := make(map[string][]address)
	for _, a := range s.addresses {
		user := a.url.User.Username()
		switch password, hasColon := a.url.User.Password(); {
		case user != "" && !hasColon:
			ambiguous[user] = append(ambiguous[user], a)
		case password == "" && (user != "" || s.envPassword != ""):
			a.url.User = url.UserPassword(user, fallback)
		}
	}
	_ = retry(ctx, func() (outage error) { // the next request reports one that lasts
		silent := 0
		for word, addresses := range ambiguous {
			credentials := url.UserPassword("", word)
			if isUser, err := s.isUser(ctx, addresses, word, fallback); err != nil {
				silent, outage = silent+len(addresses), err
			} else if isUser {
				credentials = url.UserPassword(word, fallback)
			}
			for _, a := range addresses {
				a.url.User = credentials
			}
		}
		if !s.cluster && s.sentinel == "" && 2*silent < len(s.addresses) {
			return nil // a quorum can do without them
		}
		return outage
	})
}

// isUser reports whether the word in redis://word@host names a user who can log
// in with password. Otherwise it is itself a password, as it is for redis-cli.
// The first server to answer decides. It is an error if none does.
func (s *servers) isUser(ctx context.Context, addresses []address, word, password string) (_ bool, err error) {
	const timeout = 2 * time.Second
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		isUser bool
		err    error
	}
	results := make(chan result, len(addresses))
	for _, a := range addresses {
		config := s.tlsConfig(a, a.String())
		go func() {
			// Try it as a password first: Redis logs rejected user names.
			reply, err := sendRaw(ctx, timeout, a, config, "AUTH", word)
			if err != nil || reply == "+OK" {
				results <- result{false, err}
				return
			}
			reply, err = sendRaw(ctx, timeout, a, config, "AUTH", word, password)
			results <- result{reply == "+OK", err}
		}()
	}
	for range addresses {
		r := <-results
		if r.err == nil {
			return r.isUser, nil
		}
		err = r.err
	}
	return false, fmt.Errorf("no answer from %s: %w", s, err)
}
