package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/redislock/redislock"
)

func revoke(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	name := args.all()[0]
	previous, err := locker.Revoke(context.Background(), name)
	if err != nil {
		return o.revokeError(name, err)
	}
	name, previous = maskPassword(name), maskInfo(previous)
	if previous.Kept {
		fmt.Printf("%q is free. It was kept after the end of %s.\n", name, holderName(previous))
		return nil
	}
	if previous.Shared {
		fmt.Printf("%q is revoked. Each holder is told at its next renewal; the name is free once all have stopped, or when the last lease ends (%s).\n",
			name, formatLease(previous))
		return nil
	}
	fmt.Printf("%q is revoked. %s is told at its next renewal; the name is free then, or when the lease ends (%s).\n",
		name, formatHolder(previous), formatLease(previous))
	return nil
}

func breakLock(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	name := args.all()[0]
	if !o.yes {
		if err := o.confirm(locker, name); err != nil {
			return err
		}
	}
	previous, err := locker.Break(context.Background(), name)
	if err != nil {
		return o.revokeError(name, err)
	}
	name, previous = maskPassword(name), maskInfo(previous)
	fmt.Printf("%q is taken away from %s.\n", name, formatHolder(previous))
	return nil
}

func (o *options) revokeError(name string, err error) error {
	if errors.Is(err, redislock.ErrNotHeld) {
		return notHeldError(name)
	}
	return o.servers.explain(err)
}

// confirm asks the user whether to break a lock. The answer applies only to the
// holder that was shown, not to one that has acquired the lock since.
func (o *options) confirm(locker *redislock.Locker, name string) error {
	if !isTerminal(os.Stdin) {
		return usageErrorf("break asks first, and there is no terminal: add -yes")
	}
	before, err := o.inspect(locker, name)
	if err != nil {
		return err
	}
	warnf("%s.\nIf it is alive, two are at work until its next renewal; revoke prevents that.", describeLock(before))
	fmt.Fprint(os.Stderr, "Break it? [y/N] ")
	answer, _ := bufio.NewReader(os.Stdin).ReadString('\n')
	if !strings.HasPrefix(strings.ToLower(strings.TrimSpace(answer)), "y") {
		return withStatus(statusFree, errors.New("nothing was done"))
	}
	now, err := o.inspect(locker, name)
	if err == nil && (now.Fence != before.Fence || now.Token != before.Token) {
		return withStatus(statusFree, fmt.Errorf("nothing was done, since the holder has changed: %s", describeLock(now)))
	}
	return err
}
