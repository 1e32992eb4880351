package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// The limits of the pause between two checks of the credentials, which is a
// third of the TTL otherwise.
const (
	minCredentialsPause = 100 * time.Millisecond
	maxCredentialsPause = 5 * time.Second
)

// watchCredentials returns a context that ends once Redis has rejected the
// credentials for one TTL, unless stop was called. The cause is the error to
// exit with.
//
// The library's waiter outlasts rejected credentials, because a program can
// renew them. This process cannot renew its environment. Waiting on, it would
// look like a standby to its service manager, and never take over.
func (w *waiter) watchCredentials(parent context.Context) (_ context.Context, stop func()) {
	ctx, giveUp := context.WithCancelCause(parent)
	watching, stopWatching := context.WithCancel(parent)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := w.awaitRejection(watching); watching.Err() == nil {
			giveUp(fmt.Errorf("gave up waiting, since the credentials have been rejected for %s: %w", &w.ttl, err))
		}
	})
	return ctx, func() {
		stopWatching()
		wg.Wait()
	}
}

// awaitRejection returns a rejection that has lasted for one TTL, or nil when
// ctx ends. Only a reply resets the clock: a server that refuses a certificate
// often resets the connection before its reason can be read.
func (w *waiter) awaitRejection(ctx context.Context) error {
	pause := min(max(w.ttl.value/3, minCredentialsPause), maxCredentialsPause)
	var since time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		switch err := w.tryCredentials(ctx); {
		case err == nil:
			since = time.Time{}
		case !isRejection(err):
		case since.IsZero():
			since = time.Now()
			w.notices.addf("the credentials are rejected; giving up in %s unless that changes: %v",
				&w.ttl, w.servers.withLockName(err))
		case time.Since(since) >= w.ttl.value:
			return err
		}
	}
}

// tryCredentials makes a request on the waiter's own connections, which stay
// logged in after a password has changed. It returns nil if enough servers
// reply.
func (w *waiter) tryCredentials(ctx context.Context) error {
	names := w.names[:1]
	if w.servers.cluster { // each name may be on another node
		names = w.names
	}
	for _, name := range names {
		var quorum interface{ Heard() bool }
		if _, err := w.locker.Inspect(ctx, name); err != nil && !(errors.As(err, &quorum) && quorum.Heard()) {
			return err
		}
	}
	return nil
}
