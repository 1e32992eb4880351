package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/redislock/redislock"
)

// A lockJSON is a lock as -json prints it.
type lockJSON struct {
	Name     string     `json:"name"`
	Metadata string     `json:"metadata"`
	Since    *time.Time `json:"since"`  // null if unknown
	TTL      int64      `json:"ttl_ms"` // -1 without an expiry
	Fence    int64      `json:"fence"`
	Queue    []string   `json:"queue"` // the metadata of the waiters
	Kept     bool       `json:"kept"`  // released, but within its minimum hold
	Revoked  bool       `json:"revoked"`
	Shared   bool       `json:"shared"`
	Holders  int        `json:"holders"`
	HeldBy   []string   `json:"held_by"` // the metadata of the holders
}

func toJSON(info redislock.Info) lockJSON {
	r := lockJSON{
		Name: info.Name, Metadata: info.Metadata, TTL: info.TTL.Milliseconds(), Fence: info.Fence,
		Queue: append([]string{}, info.Queue...), Kept: info.Kept, Revoked: info.Revoked,
		Shared: info.Shared, Holders: info.Holders, HeldBy: append([]string{}, info.HeldBy...),
	}
	if info.TTL < 0 {
		r.TTL = -1
	}
	if !info.Since.IsZero() {
		since := info.Since.UTC()
		r.Since = &since
	}
	return r
}

func list(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	pattern := strings.Join(args.all(), "")
	infos, err := o.collect(locker, pattern)
	if err != nil {
		return err
	}
	o.servers.warnOfPartialList()
	if o.json {
		locks := []lockJSON{}
		for _, info := range infos {
			locks = append(locks, toJSON(info))
		}
		return printJSON(locks)
	}
	if len(infos) == 0 && !isTerminal(os.Stdout) {
		return nil // like ls
	}
	lines := o.listing(infos, pattern)
	if isTerminal(os.Stdout) {
		lines = colorize(lines)
	}
	_, err = fmt.Println(strings.Join(lines, "\n"))
	return err
}

// listing returns a table of the locks that match pattern, or a line that says
// where none was found.
func (o *options) listing(infos []redislock.Info, pattern string) []string {
	if len(infos) > 0 {
		return tableLines(infos, time.Now())
	}
	line := fmt.Sprintf("no taken name matches %q", pattern)
	switch name, isKey := o.servers.nameOfKey(pattern); {
	case pattern == "":
		line = fmt.Sprintf("no name is taken under the prefix %q", o.servers.prefix)
	case isKey:
		line += fmt.Sprintf("; leave out the prefix, as in %q", name)
	case !strings.ContainsAny(pattern, "*?["):
		line += fmt.Sprintf("; to match the start of a name, use %q", pattern+"*")
	}
	return []string{maskQuoted(line)}
}

// nameOfKey returns text without the prefix, and whether it looks like a key.
// Logs and errors show keys, where the subcommands take names.
func (s *servers) nameOfKey(text string) (name string, isKey bool) {
	name = strings.TrimPrefix(text, s.prefix)
	return name, name != text && name != ""
}

// collect returns the locks that match pattern, sorted by name.
func (o *options) collect(locker *redislock.Locker, pattern string) ([]redislock.Info, error) {
	var infos []redislock.Info
	for info, err := range locker.List(context.Background(), pattern) {
		if err != nil {
			return nil, o.servers.explain(err)
		}
		infos = append(infos, info)
	}
	slices.SortFunc(infos, func(a, b redislock.Info) int { return cmp.Compare(a.Name, b.Name) })
	return infos, nil
}

// revokedMark follows the holder of a revoked lock.
const revokedMark = " (revoked)"

// isChangingHands reports whether a name is taken only for the moment in which
// its waiters show that they are alive.
func isChangingHands(info redislock.Info) bool { return info.Held && info.Holders == 0 && !info.Kept }

func formatHolder(info redislock.Info) string {
	if isChangingHands(info) {
		return "(passing to a waiter)"
	}
	who := holderName(info)
	if info.Shared {
		who += fmt.Sprintf(" (shared, holders: %d)", info.Holders)
	}
	switch {
	case info.Revoked:
		who += revokedMark
	case info.Kept:
		who += " (ended)"
	}
	return who
}

func holderName(info redislock.Info) string { return formatMetadata(info.Metadata) }

func formatMetadata(text string) string { return cmp.Or(sanitize(text), "(unknown)") }

func formatAge(info redislock.Info, now time.Time) string {
	if info.Since.IsZero() {
		return "?"
	}
	return formatDuration(max(0, now.Sub(info.Since)))
}

func formatLease(info redislock.Info) string {
	if info.TTL < 0 {
		return "no end"
	}
	return formatDuration(info.TTL)
}

// describeLock describes a held lock in one sentence.
func describeLock(info redislock.Info) string {
	info = maskInfo(info)
	if isChangingHands(info) {
		return fmt.Sprintf("%q is passing to a waiter", info.Name)
	}
	if info.Kept {
		return fmt.Sprintf("%q was released by %s, and is kept for another %s by its minimal hold",
			info.Name, holderName(info), formatLease(info))
	}
	text := fmt.Sprintf("%q is held by %s", info.Name, formatHolder(info))
	switch {
	case info.Since.IsZero():
	case info.Shared: // the first holders may have left
		text += ", and has been shared for " + formatAge(info, time.Now())
	default:
		text += ", for " + formatAge(info, time.Now()) + " so far"
	}
	switch {
	case info.TTL < 0:
		return text + "; its lease has no end"
	case info.Revoked:
		return text + "; its lease ends in " + formatLease(info) + " at the latest"
	}
	return text + "; its lease ends in " + formatLease(info) + " unless it is renewed"
}

func show(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	info, err := o.inspect(locker, args.all()[0])
	if err != nil {
		return err
	}
	if o.json {
		return printJSON(toJSON(info))
	}
	return printDetails(os.Stdout, info, time.Now())
}

// inspect returns the state of a lock, or an error if the name is free.
func (o *options) inspect(locker *redislock.Locker, name string) (redislock.Info, error) {
	info, err := locker.Inspect(context.Background(), name)
	if err != nil {
		return info, o.servers.explain(err)
	}
	if !info.Held {
		return info, o.notHeldError(name)
	}
	return info, nil
}

// notHeldError reports a free name. It never tries what the user may have meant
// instead, since the prefix can also be the start of a name.
func (o *options) notHeldError(name string) error {
	err := fmt.Errorf("nobody has %q", name)
	switch meant, isKey := o.servers.nameOfKey(name); {
	case isKey:
		err = fmt.Errorf("%q looks like a key: leave out the prefix, as in %q; the key %q does not exist",
			name, meant, o.servers.prefix+name)
	case strings.Contains(name, "*"):
		err = fmt.Errorf("%w; only ls and watch take a pattern", err)
	}
	return withStatus(statusFree, err)
}

func printDetails(w io.Writer, info redislock.Info, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	who := formatHolder(info)
	if info.Shared { // the holders follow
		who = strings.TrimPrefix(who, holderName(info)+" ")
	}
	fmt.Fprintf(t, "name\t%s\nheld by\t%s\n", sanitize(info.Name), who)
	if info.Shared {
		printEntries(t, info.HeldBy, info.Holders)
	}
	if !info.Since.IsZero() {
		fmt.Fprintf(t, "since\t%s (%s)\n", info.Since.Format(time.DateTime), formatAge(info, now))
	}
	fmt.Fprintf(t, "lease\t%s\nfence\t%d\nwaiting\t%d\n", formatLease(info), info.Fence, info.Waiters)
	printEntries(t, info.Queue, info.Waiters)
	return t.Flush()
}

// printEntries prints the metadata of holders or waiters. Redis reports only
// some of the total if there are many.
func printEntries(w io.Writer, entries []string, total int) {
	for i, who := range entries {
		fmt.Fprintf(w, "\t%d. %s\n", i+1, formatMetadata(who))
	}
	if total > len(entries) {
		fmt.Fprintf(w, "\t... and %d more\n", total-len(entries))
	}
}
