package main

import (
	"errors"
	"flag"
	"io"
	"slices"
	"strings"
)

// A subcommand holds what dispatch, help and completion need to know.
type subcommand struct {
	name        string
	alias       string // another name, if any
	args        string // as in a synopsis
	summary     string // one line
	description string // paragraphs; indented lines are printed verbatim
	flags       []func(*options, *flag.FlagSet)
	likeFlock   bool // it also takes the flags of flock
	takesNames  bool // the arguments are lock names
	minArgs     int
	maxArgs     int // -1 for no limit
	run         func(o *options, args arguments) error
}

// subcommands returns all subcommands. A variable would form an initialization
// cycle with help.
func subcommands() []subcommand {
	type flags = []func(*options, *flag.FlagSet)
	return []subcommand{
		{
			name: "run", args: "NAME... -- COMMAND [ARG]...", summary: "run a command while holding locks", description: aboutRun,
			flags: flags{(*options).leaseFlags, (*options).runFlags}, likeFlock: true, takesNames: true, maxArgs: -1, run: run,
		},
		{
			name: "acquire", args: "-ttl DURATION -file FILE NAME", summary: "take a lock for the later steps of a pipeline", description: aboutAcquire,
			flags:      flags{(*options).fixedTTLFlag, (*options).fileFlag, (*options).waitFlags, (*options).holderFlags},
			takesNames: true, minArgs: 1, maxArgs: 1, run: acquire,
		},
		{
			name: "extend", args: "-ttl DURATION -file FILE NAME", summary: "set the lease of a lock from acquire", description: aboutExtend,
			flags: flags{(*options).fixedTTLFlag, (*options).fileFlag, (*options).outageFlag}, takesNames: true, minArgs: 1, maxArgs: 1, run: extend,
		},
		{
			name: "release", args: "-file FILE NAME", summary: "free a lock from acquire", description: aboutRelease,
			flags: flags{(*options).fileFlag, (*options).outageFlag}, takesNames: true, minArgs: 1, maxArgs: 1, run: release,
		},
		{
			name: "ls", alias: "list", args: "[PATTERN]", summary: "list the names that are taken", description: aboutList,
			flags: flags{(*options).jsonFlag}, maxArgs: 1, run: list,
		},
		{
			name: "show", alias: "inspect", args: "NAME", summary: "show the holders and the waiters of a lock", description: aboutShow,
			flags: flags{(*options).jsonFlag}, takesNames: true, minArgs: 1, maxArgs: 1, run: show,
		},
		{
			name: "last", args: "NAME", summary: "print the last completed tick of a job", description: aboutLast,
			flags: flags{(*options).maxAgeFlag}, takesNames: true, minArgs: 1, maxArgs: 1, run: lastTick,
		},
		{
			name: "watch", args: "[PATTERN]", summary: "list the names that are taken, continuously",
			description: aboutWatch, maxArgs: 1, run: watch,
		},
		{
			name: "revoke", args: "NAME", summary: "take a lock from its holder, preserving mutual exclusion", description: aboutRevoke,
			takesNames: true, minArgs: 1, maxArgs: 1, run: revoke,
		},
		{
			name: "break", args: "NAME", summary: "free a lock whose holder is dead or stuck", description: aboutBreak,
			flags: flags{(*options).yesFlag}, takesNames: true, minArgs: 1, maxArgs: 1, run: breakLock,
		},
		{
			name: "check", summary: "test that locks work, and report risky settings", description: aboutCheck,
			flags: flags{(*options).jsonFlag}, run: check,
		},
		{
			name: "help", args: "[SUBCOMMAND]", summary: "print help", flags: flags{(*options).manFlag},
			maxArgs: 1, run: help,
		},
		{name: "version", summary: "print the version", run: version},
		{
			name: "completion", args: "bash|zsh|fish", summary: "print a completion script for a shell", description: aboutCompletion,
			minArgs: 1, maxArgs: 1, run: completion,
		},
	}
}

func findSubcommand(name string) (subcommand, bool) {
	all := subcommands()
	i := slices.IndexFunc(all, func(c subcommand) bool { return c.name == name || c.alias == name && name != "" })
	if i < 0 {
		return subcommand{}, false
	}
	return all[i], true
}

// flagSet returns the subcommand's flags together with the global ones, which
// may also follow its name.
func (c *subcommand) flagSet(o *options) *flag.FlagSet {
	set := newFlagSet(o)
	for _, define := range c.flags {
		define(o, set)
	}
	if c.likeFlock {
		o.flockFlags(set)
	}
	return set
}

// ownFlags returns the subcommand's flags in the groups that its help lists,
// without the global ones and those of flock.
func (c *subcommand) ownFlags() (groups []*flag.FlagSet) {
	for _, define := range c.flags {
		set := flag.NewFlagSet(c.name, flag.ContinueOnError)
		define(&options{}, set)
		groups = append(groups, set)
	}
	return groups
}

func newFlagSet(o *options) *flag.FlagSet {
	set := flag.NewFlagSet("redislock", flag.ContinueOnError)
	set.SetOutput(io.Discard) // main prints the errors
	o.serverFlags(set)
	return set
}

func globalFlags() *flag.FlagSet { return newFlagSet(newOptions()) }

func execute(line []string) error {
	o := newOptions()
	if len(line) == 1 && (line[0] == "-version" || line[0] == "--version") {
		return version(o, arguments{})
	}
	global := newFlagSet(o)
	switch err := global.Parse(line); {
	case errors.Is(err, flag.ErrHelp):
		return help(o, arguments{})
	case err != nil:
		return usageErrorf("%s; see redislock help", redactFlagError(err))
	case global.NArg() == 0:
		return usageErrorf("a subcommand is missing: %s; see redislock help", subcommandList())
	}
	name, rest := global.Arg(0), global.Args()[1:]
	switch {
	case name == completeWords:
		return complete(rest)
	case name == completeBashWords && len(rest) == 2:
		return completeBash(rest[0], rest[1])
	}
	c, ok := findSubcommand(name)
	if !ok {
		return usageErrorf("there is no subcommand %q, only %s", redact(name), subcommandList())
	}
	return c.execute(o, rest)
}

func (c *subcommand) execute(o *options, line []string) error {
	args, err := parseArguments(c.flagSet(o), line)
	n := len(args.all())
	wantsHelp := errors.Is(err, flag.ErrHelp)
	switch {
	case c.name == "run" && n > 0 && wantsHelp && len(line) > 2,
		c.name == "run" && n > 1 && err != nil && !slices.Contains(line, "--"):
		// The flag belongs to the command, as in "run backup pg_dump -h db".
		return missingDashes(args)
	case wantsHelp:
		return help(o, arguments{positional: []string{c.name}})
	case err != nil:
		return usageErrorf("%s: %s; see redislock help %s", c.name, redactFlagError(err), c.name)
	case n < c.minArgs, c.maxArgs >= 0 && n > c.maxArgs:
		return usageErrorf("usage: %s", c.synopsis())
	}
	return c.run(o, args)
}

func subcommandList() string {
	var names []string
	for _, c := range subcommands() {
		names = append(names, c.name)
	}
	return strings.Join(names, ", ")
}
