package main

import (
	"errors"
	"flag"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// flockFlags defines the flags of flock(1) that run does not have anyway.
// aboutFlock describes them.
func (o *options) flockFlags(flags *flag.FlagSet) {
	flags.BoolVar(&o.try, "n", false, "")
	flags.Var(&o.wait, "w", "")
	flags.BoolFunc("s", "", o.setShared)
	flags.BoolFunc("x", "", func(text string) error {
		exclusive, err := strconv.ParseBool(text)
		if exclusive {
			o.shared, o.limit = false, 0
		}
		return err
	})
	flags.StringVar(&o.shellLine, "c", "", "")
	flags.Func("E", "", func(text string) error {
		status, err := strconv.ParseUint(text, 10, 8)
		if err != nil {
			return errors.New("a status is a number from 0 to 255")
		}
		o.takenStatus = int(status)
		return nil
	})
	for alias, name := range flockAliases {
		flags.Var(flags.Lookup(name).Value, alias, "")
	}
}

// flockAliases maps flock's other spellings to its short flags.
var flockAliases = map[string]string{
	"e": "x", "exclusive": "x",
	"nb": "n", "nonblock": "n", "nonblocking": "n",
	"timeout":            "w",
	"command":            "c",
	"conflict-exit-code": "E",
}

// In flock the command follows the only name, without a --. A ported line such
// as "run -n job kubectl exec pod -- rm -r /data" therefore takes four names
// and runs rm on this machine. Scripts may rely on several names with flock's
// short flags, so those get a warning. The other spellings are refused.

// checkFlockNames refuses several names with a spelling that takes only one.
func (o *options) checkFlockNames(args arguments) error {
	if len(args.positional) < 2 {
		return nil
	}
	spelling := ""
	if o.try && o.wait.given {
		spelling = "-n with -w"
	}
	for _, given := range args.flags {
		if flockAliases[strings.TrimLeft(given, "-")] != "" {
			spelling = given
		}
	}
	if spelling == "" {
		return nil
	}
	return usageErrorf("run: %s takes one name, as in flock; if %q is the command, put -- before it",
		spelling, args.positional[1])
}

// warnOfCommandAmongNames warns if a line seems to be ported from flock and its
// second name is a program.
func warnOfCommandAmongNames(args arguments) {
	if len(args.positional) < 2 || !slices.ContainsFunc(args.flags, isFlockFlag) {
		return
	}
	word := args.positional[1]
	if _, err := exec.LookPath(word); err == nil || errors.Is(err, exec.ErrDot) {
		warnf("warning: %q is taken as the name of a lock; if it is the command, put -- before it", word)
	}
}

// isFlockFlag reports whether flock would accept a flag as it was spelled.
func isFlockFlag(given string) bool {
	return len(strings.TrimLeft(given, "-")) == 1 || given == "--shared" || given == "--wait"
}
