package main

import (
	"context"
	"log/slog"
	"strings"
)

// The messages of the library that a waiter passes on.
const (
	outageRecord     = "redislock: waiting for a lock while Redis does not serve"
	futureTickRecord = "redislock: a job is skipped until a tick in the future; delete its record to reset it"
	earlyTickRecord  = "redislock: a job runs before its tick is due on the server's clock; check the clocks"
	lostServerRecord = "redislock: a server of the quorum keeps failing"
	refusalRecord    = "redislock: a server of the quorum cannot be used; going on without it"
)

// A noticeHandler is a slog.Handler that turns those messages into notices.
type noticeHandler struct{ w *waiter }

func (h noticeHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (h noticeHandler) WithAttrs([]slog.Attr) slog.Handler           { return h }
func (h noticeHandler) WithGroup(string) slog.Handler                { return h }

func (h noticeHandler) Handle(_ context.Context, record slog.Record) error {
	attrs := make(map[string]slog.Value)
	for a := range record.Attrs {
		if err, ok := a.Value.Any().(error); ok && isRejection(err) && record.Message == outageRecord {
			return nil // awaitRejection reports it
		}
		attrs[a.Key] = a.Value
	}
	name := strings.TrimPrefix(attrs["key"].String(), h.w.servers.prefix)
	switch record.Message {
	case outageRecord:
		h.w.notices.addf("still waiting for %q, although Redis does not serve: %s", name, attrs["error"])
	case futureTickRecord:
		h.w.notices.addf("%q is skipped until %s, since a tick in the future is recorded; to reset it, delete the key %q",
			name, formatTick(attrs["until"].Time()), attrs["record"])
	case earlyTickRecord:
		h.w.notices.addf("%q runs %s early by the clock of Redis; check the clocks", name, formatDuration(attrs["ahead"].Duration()))
	case refusalRecord:
		h.w.notices.addf("going on without the quorum's server %s: %s", attrs["addr"], attrs["error"])
	case lostServerRecord:
		h.w.notices.addf("the quorum's server %s keeps failing: %s", attrs["addr"], attrs["error"])
	}
	return nil
}
