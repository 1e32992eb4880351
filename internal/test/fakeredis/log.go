package fakeredis

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing/synctest"
)

// Log is a slog.Handler that records lines at Level or above.
type Log struct {
	Level slog.Level
	mu    sync.Mutex
	Lines []string
}

func (l *Log) Enabled(_ context.Context, level slog.Level) bool { return level >= l.Level }

func (l *Log) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *Log) WithGroup(string) slog.Handler { return l }

func (l *Log) Handle(_ context.Context, r slog.Record) error {
	line := r.Level.String() + " " + r.Message
	r.Attrs(func(a slog.Attr) bool {
		line += " " + a.String()
		return true
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Lines = append(l.Lines, line)
	return nil
}

// Logged returns the lines of the log that contain text.
func (r *Redis) Logged(text string) (lines []string) {
	synctest.Wait() // logging is asynchronous
	r.Log.mu.Lock()
	defer r.Log.mu.Unlock()
	for _, line := range r.Log.Lines {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

// Count returns the number of recorded lines.
func (l *Log) Count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.Lines)
}

// Logger returns a logger that calls before and then records the line in l.
func (l *Log) Logger(before func(slog.Record)) *slog.Logger {
	return slog.New(hookedLog{l, before})
}

type hookedLog struct {
	*Log
	before func(slog.Record)
}

func (l hookedLog) Handle(ctx context.Context, r slog.Record) error {
	l.before(r)
	return l.Log.Handle(ctx, r)
}

// CaptureDefaultLog sends the records of slog.Default to r.Log until the test
// ends. The test must not be parallel.
func (r *Redis) CaptureDefaultLog() {
	logger, output, flags := slog.Default(), log.Writer(), log.Flags()
	slog.SetDefault(slog.New(r.Log)) // redirects package log too
	r.T.Cleanup(func() {
		slog.SetDefault(logger)
		log.SetOutput(output)
		log.SetFlags(flags)
	})
}
