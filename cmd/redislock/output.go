package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// warnf prints a message to standard error, masking passwords in quoted values.
// The library's errors carry the same prefix, which is printed only once.
func warnf(format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "redislock: ", "")
	fmt.Fprintln(os.Stderr, "redislock: "+maskQuoted(text))
}

// notices prints messages in order without blocking the caller, so that a full
// pipe or a paused terminal cannot delay the supervision of a job.
type notices struct {
	mu   sync.Mutex
	last chan struct{} // closed once the latest message is printed
}

func (n *notices) addf(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	previous, done := n.last, make(chan struct{})
	n.last = done
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		warnf(format, args...)
	}()
}

// flush waits until all messages are printed.
func (n *notices) flush() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.last != nil {
		<-n.last
	}
}

// surviveClosedPipe keeps a notice that nobody reads from ending this process.
func surviveClosedPipe() { signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) }

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// wantsProgress reports whether standard error goes to a person or a log, where
// silence looks like a hang. Under cron, any output would be mailed.
func wantsProgress() bool {
	return isTerminal(os.Stderr) || os.Getenv("CI") != "" || isJournal(os.Stderr)
}

// isJournal reports whether f is connected to systemd's journal. The variable
// alone does not tell, since a cron daemon may pass on its own.
func isJournal(f *os.File) bool {
	var stat unix.Stat_t
	return unix.Fstat(int(f.Fd()), &stat) == nil && os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

func printJSON(v any) error {
	e := json.NewEncoder(os.Stdout)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// sanitize keeps text from Redis on one line and free of control sequences.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}
