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
}

func toJSON(info redislock.Info) lockJSON {
	r := lockJSON{
		Name: info.Name, Metadata: info.Metadata, TTL: info.TTL.Milliseconds(), Fence: info.Fence,
		Queue: append([]string{}, info.Queue...), Kept: info.Kept, Revoked: info.Revoked,
		Shared: info.Shared, Holders: info.Holders,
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
	infos, err := o.collect(locker, args)
	if err != nil {
		return err
	}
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
	lines := tableLines(infos, time.Now())
	if isTerminal(os.Stdout) {
		lines = colorize(lines)
	}
	_, err = fmt.Println(strings.Join(lines, "\n"))
	return err
}

// collect returns the locks that match the pattern in args, sorted by name.
func (o *options) collect(locker *redislock.Locker, args arguments) ([]redislock.Info, error) {
	pattern := strings.Join(args.all(), "")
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

func formatHolder(info redislock.Info) string {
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

func holderName(info redislock.Info) string { return cmp.Or(sanitize(info.Metadata), "(unknown)") }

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
	if info.Kept {
		return fmt.Sprintf("%q was released by %s, and is kept for another %s by its minimal hold",
			info.Name, holderName(info), formatLease(info))
	}
	text := fmt.Sprintf("%q is held by %s", info.Name, formatHolder(info))
	if !info.Since.IsZero() {
		text += ", for " + formatAge(info, time.Now()) + " so far"
	}
	if info.TTL < 0 {
		return text + "; its lease has no end"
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
		return info, notHeldError(name)
	}
	return info, nil
}

func notHeldError(name string) error {
	return withStatus(statusFree, fmt.Errorf("nobody has %q", name))
}

func printDetails(w io.Writer, info redislock.Info, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "name\t%s\nheld by\t%s\n", sanitize(info.Name), formatHolder(info))
	if !info.Since.IsZero() {
		fmt.Fprintf(t, "since\t%s (%s)\n", info.Since.Format(time.DateTime), formatAge(info, now))
	}
	fmt.Fprintf(t, "lease\t%s\nfence\t%d\nwaiting\t%d\n", formatLease(info), info.Fence, info.Waiters)
	for i, who := range info.Queue {
		fmt.Fprintf(t, "\t%d. %s\n", i+1, cmp.Or(sanitize(who), "(unknown)"))
	}
	return t.Flush()
}
