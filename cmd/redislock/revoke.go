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
	fmt.Println(describeRevoked(maskInfo(previous)))
	return nil
}

// describeRevoked says what follows the revocation of a lock.
func describeRevoked(previous redislock.Info) string {
	if previous.Kept {
		return describeFreed(previous)
	}
	text := fmt.Sprintf("%q is revoked. ", previous.Name)
	if previous.Revoked {
		text = fmt.Sprintf("%q was already revoked. ", previous.Name)
	}
	switch lease := formatLease(previous); {
	case previous.TTL < 0:
		return text + "Its key has no expiry, and a holder that uses another library is not told and cannot release it. " +
			"Once the holder has stopped, free the name with redislock break."
	case previous.Shared:
		return text + "Each holder is told at its next renewal; " +
			"the name is free once all have stopped, or when the last lease ends (" + lease + ")."
	case previous.Since.IsZero():
		return text + "A holder that uses another library is not told; the name is free when the lease ends (" + lease + ")."
	default:
		return text + holderName(previous) + " is told at its next renewal; " +
			"the name is free once it has stopped, or when the lease ends (" + lease + ")."
	}
}

// describeFreed says that a minimum hold was ended.
func describeFreed(previous redislock.Info) string {
	return fmt.Sprintf("%q is free. It was kept after the end of %s.", previous.Name, holderName(previous))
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
	if previous = maskInfo(previous); previous.Kept {
		fmt.Println(describeFreed(previous))
	} else {
		fmt.Printf("%q is taken away from %s.\n", previous.Name, formatHolder(previous))
	}
	return nil
}

func (o *options) revokeError(name string, err error) error {
	if errors.Is(err, redislock.ErrNotHeld) {
		return o.notHeldError(name)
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
	warnf("%s.\n%s", describeLock(before), riskOfBreak(before))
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

// riskOfBreak says what can go wrong if a lock is broken.
func riskOfBreak(info redislock.Info) string {
	switch {
	case info.Kept:
		return "Its job is over, but a machine that starts late may run it again."
	case info.Revoked, info.TTL < 0:
		return "If it is alive, two are at work until it stops."
	}
	return "If it is alive, two are at work until it notices and stops; revoke prevents that."
}
