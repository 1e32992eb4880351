package main

import (
	"context"
	"fmt"
	"time"
)

// lastTick prints the last completed tick of a job, even if it is too old.
func lastTick(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	name := args.all()[0]
	tick, err := locker.LastTick(context.Background(), name)
	switch {
	case err != nil:
		return o.servers.explain(err)
	case tick.IsZero():
		return withStatus(statusOverdue, fmt.Errorf("no tick of %q has been completed", name))
	}
	if _, err := fmt.Println(formatTick(tick)); err != nil {
		return err
	}
	switch age := time.Since(tick); {
	case !o.maxAge.given:
	case age < -o.maxAge.value: // the job is skipped until then
		return withStatus(statusOverdue, fmt.Errorf("the last tick of %q is in the future; check the clocks", name))
	case age > o.maxAge.value:
		return withStatus(statusOverdue, fmt.Errorf("the last tick of %q is %s old, more than %s", name, formatDuration(age), &o.maxAge))
	}
	return nil
}
