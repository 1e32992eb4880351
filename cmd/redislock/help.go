package main

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"text/tabwriter"
)

// The text of the help and the manual page. Indented lines are printed
// verbatim.
const (
	about = `redislock holds distributed locks in Redis while a command runs. Across all
machines one process holds a name at a time, and waiters are served in order of
arrival. The locks are those of the Go package github.com/redislock/redislock.`

	aboutRun = `run waits until it holds all names, runs the command, and releases them when the
command exits. It renews the lease in the background.

  redislock run deploy -- ./deploy.sh
  redislock run -try nightly-report -- ./report.sh
  redislock run -wait 10m db:a db:b -- sh -c 'dump a && dump b'

While run waits, it outlasts an outage of Redis, and reports it. It exits with
69 once its credentials have been rejected for as long as -ttl. It says once
whom it waits for if $CI is set, or if standard error is a terminal or systemd's
journal.

With -once, machines share a crontab line. The name identifies the job: two jobs
under one name complete each other's ticks. The tick is the start of run,
rounded down to the period, and the command gets it as LOCK_TICK. Status 0 under
a valid lock completes the tick, and every other run of that tick then exits
with 0. After a failure, a run that waits takes the tick over.

Use -once 1m for every crontab line, however rarely it runs. Add a -wait that is
shorter than the time between runs. Until that limit, run then also outlasts an
outage that is there from the start.

  0 3 * * *  redislock run -once 1m -wait 2h -max-hold 1h report -- /srv/report

Put pipes, && and > into a script that sets pipefail. On the crontab line, they
also run on the machines that skip the command, with empty input and status 0.

At -max-hold, the command and its descendants get SIGTERM, and SIGKILL after the
grace period. The lock is held until they have ended. run then exits with 124,
and completes no tick.

With the global flag -replicas N, a lease counts only once N replicas have
acknowledged it.

A duration is a number of seconds, or has units: 0.5, 500ms, 1h30m, 1d.

The command's environment has LOCK_NAME, LOCK_FENCE and LOCK_TOKEN, with one
line for each name in the order given. Keep the token secret: it is enough to
release the lock.

Signals are forwarded to the command, unless it got them too. SIGINT, SIGTERM,
SIGHUP and SIGQUIT also reach its descendants in the same process group. To
spare a worker's children, put "tini -s --" in front of it.

If the lock is lost or its lease is about to end, the command and its
descendants get SIGTERM, and then SIGKILL after the grace period or before the
lease ends, whichever comes first. This also happens if redislock is killed or
stays stopped, as after Ctrl-Z.

Processes that call setsid, as su -c does, run on without the lock. So do those
that the command leaves in the background when it exits normally. If the command
is GNU timeout and exits with 124, those left behind get the grace period under
the lock, and then SIGKILL.`

	aboutFlock = `The flags of flock work too, also in bundles such as -en:

  -n, --nb, --nonblock, --nonblocking  like -try, but overrides -w
  -w, --timeout SECONDS                same as -wait
  -s                                   same as -shared
  -x, -e, --exclusive                  undo an earlier -shared or -limit
  -E, --conflict-exit-code STATUS      replace status 75; 0 is silent
  -c, --command LINE                   run LINE with $SHELL -c

Unlike flock, run needs -- before a command, and takes every word before it as a
name. -e, -c, -n with -w, and these long forms allow only one name.`

	aboutExit = `run exits with the status of the command, or with:

  64       usage error; nothing was done
  69       Redis is unreachable or refused the request
  74       the lock was lost: the work may be incomplete or have run twice
  75       a name is taken (with -try, or after -wait)
  124      the command reached -max-hold and was ended
  126      the command cannot be executed
  127      the command was not found
  128 + n  signal n ended the command or the wait

The other subcommands exit with 0, 64 or 69, or as their help describes.`

	aboutAcquire = `acquire waits like run, and says once whom it waits for. It then creates FILE
and exits. The name stays taken until release, or until the lease ends. Prefer
run where one command suffices.

  file="$PWD/staging-$BUILD_NUMBER.lock"
  redislock acquire -ttl 1h -wait 30m -file "$file" staging
  redislock extend -ttl 1h -wait 2m -file "$file" staging
  redislock release -wait 2m -file "$file" staging

Nothing renews the lease or stops the work, so the timeouts of the steps must
add up to less than -ttl, counted from the last acquire or extend.

FILE must not exist yet. Name it after the build. Builds that share a FILE can
free each other's locks. Use an absolute path, since a release that finds no file
frees nothing and exits with 0. The file system must support hard links.

FILE sets LOCK_TOKEN and LOCK_FENCE, and a shell can source it. A copy works on
another machine. Keep it secret: it is enough to release the lock.

The status is 75 if the name is taken, or if the lock is lost before acquire is
done. It is 128 + n after signal n. A failed acquire releases the lock and
leaves no file. If it is killed before FILE exists, the name stays taken for at
most 30s. Only status 0 shows that the lock has its full lease; FILE does not.`

	aboutExtend = `extend sets the lease to -ttl from now, even if that shortens it. FILE does not
change, so its copies stay valid.

The status is 74 if the lock has expired or was taken away. Stop the work then,
since it may overlap another holder's. A missing FILE is status 64.

On a quorum, a minority of the servers may still have a lost token. If the name
is now shared or revoked, extend and release prolong that token there, although
they exit with 74. The present holders keep their lock.`

	aboutRelease = `release frees the lock, and then deletes FILE. If FILE does not exist, it exits
with 0, so a cleanup step can call it even if acquire has failed.

The status is 74 if the token no longer holds the name: the work may have
overlapped another holder's. After any failure FILE stays, so status 69 allows a
retry. That retry exits with 74 if the first attempt did free the lock. With
-wait, release retries by itself, and exits with 0 in that case. An attempt on a
silent server can outlast -wait.

A failed release can add 30s to the lease, plus the time that it waited. For a
shared holder, that is added to the longest lease of any holder.`

	aboutList = `The pattern is a Redis glob that must match the whole name, such as "order:*".
Names do not include the prefix. The table shortens long metadata. With -json
the output is an array of the objects that show prints.`

	aboutShow = `The status is 1 if the name is free. With -json the output is an object with
name, metadata, since, ttl_ms (the remaining lease, or -1 without an expiry),
fence, queue (the metadata of the waiters), kept (released, but within its
minimum hold), revoked, shared, holders (their number) and held_by (their
metadata).`

	aboutLast = `The tick is the last one that run -once or a Go program has completed, in
RFC 3339 and UTC. The status is 1 if there is none, or if it is more than
-max-age in the past or the future. Allow for the time between two runs, plus
the wait and the run.

  redislock last -max-age 27h report`

	aboutWatch = `The table is refreshed every second, or less often if listing is slow, so that
watch uses about 3% of the time of Redis at most. Without a terminal it prints a
new table after each change. Press Ctrl-C to exit.`

	aboutRevoke = `The holder finds out at its next renewal. The next waiter gets the name once the
holder has stopped or its lease has ended. The status is 1 if the name is free.

A holder that uses another library is never told. If its key has no expiry, the
name stays taken until break frees it.`

	aboutBreak = `The next waiter gets the name at once. If the old holder is alive, both work
until it notices at its next renewal and stops. break asks for confirmation, and
needs -yes without a terminal. The status is 1 if the name is free.`

	aboutCheck = `check tries the lock operations on a scratch name and reads the settings of the
servers. The status is 0 without findings, 1 with findings, and 69 if locks do
not work. The findings "partition" and "persistence" are printed, but leave it
at 0. With -json the output is an array of objects with server, code and
message.`

	aboutCompletion = `For bash, in ~/.bashrc:

  source <(redislock completion bash)

For zsh, in ~/.zshrc, after compinit:

  source <(redislock completion zsh)

For fish:

  redislock completion fish > ~/.config/fish/completions/redislock.fish`
)

func help(o *options, args arguments) error {
	if o.man {
		return manual(os.Stdout)
	}
	all := args.all()
	if len(all) == 0 {
		return overview(os.Stdout)
	}
	c, ok := findSubcommand(all[0])
	if !ok {
		return usageErrorf("there is no subcommand %q, only %s", redact(all[0]), subcommandList())
	}
	return c.help(os.Stdout)
}

func overview(w io.Writer) error {
	fmt.Fprintf(w, "%s\n\nUsage: redislock [FLAG]... SUBCOMMAND\n\n", about)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, c := range subcommands() {
		fmt.Fprintf(t, "  %s\t%s\n", c.name, c.summary)
	}
	_ = t.Flush()
	fmt.Fprint(w, "\nGlobal flags, before or after the subcommand:\n\n")
	printFlags(w, globalFlags())
	_, err := fmt.Fprintf(w, "\n%s\n\nMore: redislock help SUBCOMMAND, or redislock help -man | man -l -\n", aboutExit)
	return err
}

func (c *subcommand) help(w io.Writer) error {
	fmt.Fprintf(w, "Usage: %s\n\n%s\n", c.synopsis(), c.introduction())
	if len(c.flags) > 0 {
		fmt.Fprint(w, "\nFlags:\n\n")
	}
	for _, group := range c.ownFlags() {
		printFlags(w, group)
	}
	if c.description != "" {
		fmt.Fprintf(w, "\n%s\n", c.description)
	}
	if c.likeFlock {
		fmt.Fprintf(w, "\n%s\n", aboutFlock)
	}
	_, err := fmt.Fprint(w, "\nGlobal flags: redislock help\n")
	return err
}

func (c *subcommand) synopsis() string {
	text := "redislock " + c.name
	if len(c.flags) > 0 {
		text += " [FLAG]..."
	}
	return strings.TrimSpace(text + " " + c.args)
}

// introduction returns the summary as a sentence, followed by the alias.
func (c *subcommand) introduction() string {
	text := strings.ToUpper(c.summary[:1]) + c.summary[1:] + "."
	if c.alias != "" {
		text += " Alias: " + c.alias + "."
	}
	return text
}

func printFlags(w io.Writer, set *flag.FlagSet) {
	set.SetOutput(w)
	set.PrintDefaults()
}

// manual prints the redislock(1) page, built from the help text.
func manual(w io.Writer) error {
	fmt.Fprint(w, ".TH REDISLOCK 1\n.SH NAME\nredislock \\- hold distributed locks in Redis while a command runs\n")
	fmt.Fprint(w, ".SH SYNOPSIS\n.B redislock\n[FLAG]... SUBCOMMAND\n.SH DESCRIPTION\n", roff(about), ".SH FLAGS\n")
	manualFlags(w, globalFlags())
	fmt.Fprint(w, ".SH SUBCOMMANDS\n")
	for _, c := range subcommands() {
		fmt.Fprintf(w, ".SS %s\n%s\n", roffLine(c.synopsis()), roffLine(c.introduction()))
		if c.description != "" {
			fmt.Fprint(w, ".PP\n", roff(c.description))
		}
		for _, group := range c.ownFlags() {
			manualFlags(w, group)
		}
		if c.likeFlock {
			fmt.Fprint(w, ".PP\n", roff(aboutFlock))
		}
	}
	_, err := fmt.Fprint(w, ".SH EXIT STATUS\n", roff(aboutExit), ".SH SEE ALSO\nflock(1)\n")
	return err
}

func manualFlags(w io.Writer, set *flag.FlagSet) {
	set.VisitAll(func(f *flag.Flag) {
		value, usage := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0s" {
			usage += " (default " + f.DefValue + ")"
		}
		fmt.Fprintf(w, ".TP\n.B %s\n%s", roffLine(strings.TrimSpace("-"+f.Name+" "+value)), roff(usage))
	})
}

// roff formats indented lines as examples and blank lines as paragraph breaks.
func roff(text string) string {
	var b strings.Builder
	example := false
	for line := range strings.Lines(text + "\n") {
		line = strings.TrimSuffix(line, "\n")
		if indented := strings.HasPrefix(line, "  "); indented != example && line != "" {
			b.WriteString(map[bool]string{true: ".RS 4\n.nf\n", false: ".fi\n.RE\n"}[indented])
			example = indented
		}
		b.WriteString(cmp.Or(roffLine(strings.TrimPrefix(line, "  ")), ".PP") + "\n")
	}
	if example {
		b.WriteString(".fi\n.RE\n")
	}
	return b.String()
}

func roffLine(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return text
}

func version(*options, arguments) error {
	text := "(unknown version)"
	if build, ok := debug.ReadBuildInfo(); ok {
		text = build.Main.Version
		for _, s := range build.Settings {
			if s.Key == "vcs.revision" && text == "(devel)" {
				text = s.Value
			}
		}
	}
	_, err := fmt.Printf("redislock %s %s %s/%s\n", text, runtime.Version(), runtime.GOOS, runtime.GOARCH)
	return err
}
