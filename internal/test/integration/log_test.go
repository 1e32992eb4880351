package integration_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"

	"github.com/redislock/redislock"
)

// A logRecorder is a slog.Handler that records warnings and errors.
type logRecorder struct {
	mu    sync.Mutex
	lines []string
}

// options returns opts, preceded by those that log to l and serve requirePush.
func (l *logRecorder) options(opts []redislock.Option) []redislock.Option {
	return append([]redislock.Option{redislock.WithLogger(slog.New(l)), redislock.WithObserver(recordVia)}, opts...)
}

func (l *logRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}

func (l *logRecorder) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *logRecorder) WithGroup(string) slog.Handler { return l }

func (l *logRecorder) Handle(_ context.Context, record slog.Record) error {
	if strings.Contains(record.Message, "for a long time") {
		return nil // any wait can be long on a busy machine
	}
	line := record.Message
	record.Attrs(func(w slog.Attr) bool { line += " " + w.String(); return true })
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
	return nil
}

// matching returns the lines that contain all of texts.
func (l *logRecorder) matching(texts ...string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
next:
	for _, line := range l.lines {
		for _, text := range texts {
			if !strings.Contains(line, text) {
				continue next
			}
		}
		lines = append(lines, line)
	}
	return lines
}

// losses returns the lines about lost locks, omitting the timeout warnings that
// a busy machine can cause.
func (l *logRecorder) losses() []string {
	return append(l.matching("lock lost"), l.matching("nothing to release")...)
}
