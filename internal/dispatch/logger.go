package dispatch

import (
	"context"
	"log/slog"
	"runtime"
	"time"
)

// Capacity is the most records that a Logger queues.
const Capacity = 1 << 15

// A Logger passes records to a slog.Logger in order, without blocking on its
// handler.
type Logger struct {
	logger *slog.Logger
	Queue[slog.Record]
}

// NewLogger returns a Logger that writes to logger.
func NewLogger(logger *slog.Logger) *Logger {
	l := &Logger{logger: logger}
	l.Handle, l.Dropped = l.write, droppedRecord
	return l
}

// Silent reports whether all records are discarded.
func (l *Logger) Silent() bool { return l.logger.Handler() == slog.DiscardHandler }

// Enabled reports whether the handler wants records of the given level.
func (l *Logger) Enabled(level slog.Level) bool {
	defer func() { _ = recover() }() // as in write
	return l.logger.Enabled(context.Background(), level)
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

// Error logs at slog.LevelError.
func (l *Logger) Error(message string, args ...any) { l.log(slog.LevelError, message, args) }

func (l *Logger) log(level slog.Level, message string, args []any) {
	var caller [1]uintptr
	runtime.Callers(3, caller[:])
	record := slog.NewRecord(time.Now(), level, message, caller[0])
	record.Add(args...)
	l.Add(record, Capacity)
}

func droppedRecord(n int) slog.Record {
	record := slog.NewRecord(time.Now(), slog.LevelWarn, "redislock: lines are missing here, since the logger is too slow", 0)
	record.Add("lines", n)
	return record
}

// write calls the handler. A panic is ignored, since there is nowhere to log
// it.
func (l *Logger) write(record slog.Record) {
	defer func() { _ = recover() }()
	handler, ctx := l.logger.Handler(), context.Background()
	if handler.Enabled(ctx, record.Level) {
		_ = handler.Handle(ctx, record)
	}
}
