package dispatch

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"time"
)

// Capacity is the most records that a Logger queues.
const Capacity = 1 << 15

// A Logger passes records to a slog.Logger in order, without blocking on its
// handler.
type Logger struct {
	logger *slog.Logger // nil for slog.Default()
	Queue[line]

	mu      sync.Mutex
	outages map[string]time.Time // when outageDue last let each message through
}

// A line is a record with the logger that was in use when it was made.
type line struct {
	to     *slog.Logger
	record slog.Record
}

// NewLogger returns a Logger that writes to logger. If logger is nil, it writes
// only warnings and errors, to [slog.Default].
func NewLogger(logger *slog.Logger) *Logger {
	l := &Logger{logger: logger, outages: make(map[string]time.Time)}
	l.Handle, l.Dropped = line.write, l.droppedLine
	return l
}

// IsDefault reports whether the program has asked for no logs. It should then
// get none while it is healthy.
func (l *Logger) IsDefault() bool { return l.logger == nil }

// Silent reports whether all records are discarded.
func (l *Logger) Silent() bool { return !l.IsDefault() && l.logger.Handler() == slog.DiscardHandler }

// loggerFor returns where records of the given level go, or nil.
func (l *Logger) loggerFor(level slog.Level) *slog.Logger {
	if l.IsDefault() && level >= slog.LevelWarn {
		return slog.Default()
	}
	return l.logger
}

// Enabled reports whether the handler wants records of the given level.
func (l *Logger) Enabled(level slog.Level) bool {
	defer func() { _ = recover() }() // as in write
	to := l.loggerFor(level)
	return to != nil && to.Enabled(context.Background(), level)
}

// Debug logs at slog.LevelDebug. It asks the handler first, so that records that
// nobody wants take no room in the queue.
func (l *Logger) Debug(message string, args ...any) {
	if l.Enabled(slog.LevelDebug) {
		l.log(slog.LevelDebug, message, args)
	}
}

// Info logs at slog.LevelInfo.
func (l *Logger) Info(message string, args ...any) { l.log(slog.LevelInfo, message, args) }

// Warn logs at slog.LevelWarn.
func (l *Logger) Warn(message string, args ...any) { l.log(slog.LevelWarn, message, args) }

// outagePause is the least time between equal warnings of an outage.
const outagePause = 10 * time.Second

// WarnOfOutage is Warn for a message that one outage causes for every lock in use.
// The default logger gets only one of them in each outagePause.
func (l *Logger) WarnOfOutage(message string, args ...any) {
	if !l.IsDefault() || l.outageDue(message) {
		l.log(slog.LevelWarn, message, args)
	}
}

// WarnSparingly is like WarnOfOutage, but limits every logger.
func (l *Logger) WarnSparingly(message string, args ...any) {
	if l.outageDue(message) {
		l.log(slog.LevelWarn, message, args)
	}
}

// outageDue reports whether to log message, and if so starts its next pause.
func (l *Logger) outageDue(message string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := time.Since(l.outages[message]) >= outagePause
	if due {
		l.outages[message] = time.Now()
	}
	return due
}

// Error logs at slog.LevelError.
func (l *Logger) Error(message string, args ...any) { l.log(slog.LevelError, message, args) }

func (l *Logger) log(level slog.Level, message string, args []any) {
	to := l.loggerFor(level)
	if to == nil {
		return
	}
	var caller [1]uintptr
	runtime.Callers(3, caller[:])
	record := slog.NewRecord(time.Now(), level, message, caller[0])
	record.Add(args...)
	l.Add(line{to, record}, Capacity)
}

func (l *Logger) droppedLine(n int) line {
	record := slog.NewRecord(time.Now(), slog.LevelWarn, "redislock: lines are missing here, since the logger is too slow", 0)
	record.Add("lines", n)
	return line{l.loggerFor(record.Level), record}
}

// write calls the handler. A panic is ignored, since there is nowhere to log
// it.
func (l line) write() {
	defer func() { _ = recover() }()
	handler, ctx := l.to.Handler(), context.Background()
	if handler.Enabled(ctx, l.record.Level) {
		_ = handler.Handle(ctx, l.record)
	}
}
