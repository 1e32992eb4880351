package main

import (
	"cmp"
	"context"
	"net/url"
	"time"
)

// anyPassword logs in a user who needs no password. Redis accepts any for such
// a user, and without one go-redis would stay the default user.
const anyPassword = "nopass"

// resolveCredentials completes the addresses that have no password.
func (s *servers) resolveCredentials(ctx context.Context) {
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
	for word, addresses := range ambiguous {
		credentials := url.UserPassword("", word)
		if s.isUser(ctx, addresses, word, fallback) {
			credentials = url.UserPassword(word, fallback)
		}
		for _, a := range addresses {
			a.url.User = credentials
		}
	}
}

// isUser reports whether the word in redis://word@host names a user who can log
// in with password. Otherwise it is itself a password, as it is for redis-cli.
// The first server to answer decides.
func (s *servers) isUser(ctx context.Context, addresses []address, word, password string) bool {
	const timeout = 2 * time.Second
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		isUser bool
		err    error
	}
	results := make(chan result, len(addresses))
	for _, a := range addresses {
		config := s.tlsConfig(a)
		go func() {
			// Try it as a password first: Redis logs rejected user names.
			reply, err := probe(ctx, timeout, a, config, "AUTH", word)
			if err != nil || reply == "+OK" {
				results <- result{false, err}
				return
			}
			reply, err = probe(ctx, timeout, a, config, "AUTH", word, password)
			results <- result{reply == "+OK", err}
		}()
	}
	for range addresses {
		if r := <-results; r.err == nil {
			return r.isUser
		}
	}
	return false
}
