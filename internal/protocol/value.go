package protocol

import (
	"strconv"
	"strings"
	"time"
)

// A Token identifies one acquisition.
type Token struct {
	Text string
	arg  any // Text, boxed once for all requests
}

// NewToken returns the token with the given text.
func NewToken(text string) Token { return Token{Text: text, arg: text} }

// Tag returns what the replies to a request about t start with.
func (t Token) Tag() string { return tagOf(t.Text) }

// Prefixes of the markers that keep a name taken. See lua/lib/value.lua.
const (
	KeptMarker    = "kept:"
	RollMarker    = "roll:"
	RevokedMarker = "revoked:"
	SharedMarker  = "shared:"
)

// A Value is the content of a lock key: a holder's token or a marker.
type Value struct {
	Marker   string // empty for a token
	Token    string // empty for a marker
	Metadata string // the holder's, or that of the holder before the marker

	data string // the rest of the marker's first word
}

// ParseValue splits the content of a lock key.
func ParseValue(value string) Value {
	word, metadata, _ := strings.Cut(value, " ")
	for _, marker := range []string{KeptMarker, RollMarker, RevokedMarker, SharedMarker} {
		if data, found := strings.CutPrefix(word, marker); found {
			return Value{Marker: marker, data: data, Metadata: metadata}
		}
	}
	return Value{Token: word, Metadata: metadata}
}

// LastToken returns the token of the holder, or of the holder that the marker
// replaced. It is empty if the marker names none.
func (v Value) LastToken() string {
	if v.Marker == KeptMarker || v.Marker == RevokedMarker {
		return v.data
	}
	return v.Token
}

// Shared returns the number of shared holders and their longest lease, from the
// summary that the scripts report in place of the shared marker. Both are zero for
// any other value.
func (v Value) Shared() (holders int, longest time.Duration) {
	summary, shared := strings.CutPrefix(strings.TrimPrefix(v.Marker+v.data, RevokedMarker), SharedMarker)
	if !shared {
		return 0, 0
	}
	count, left, _ := strings.Cut(summary, ":")
	holders, countErr := strconv.Atoi(count)
	ms, leftErr := strconv.ParseInt(left, 10, 64)
	if countErr != nil || leftErr != nil || holders < 1 {
		return 0, 0
	}
	return holders, duration(ms)
}

// Identity returns the part of value on which the nodes of a quorum must agree.
func Identity(value string) string {
	v := ParseValue(value)
	if holders, _ := v.Shared(); holders > 0 {
		return v.Marker
	}
	return v.Marker + v.data + v.Token
}

// WithoutMarker returns the value that a marker replaced, or value itself.
func WithoutMarker(value string) string {
	if marker := ParseValue(value).Marker; marker == KeptMarker || marker == RevokedMarker {
		return value[len(marker):]
	}
	return value
}

// IsToken reports whether text can be a token: it is neither a marker nor a whole
// value with metadata.
func IsToken(text string) bool {
	return text != "" && ParseValue(text) == Value{Token: text}
}
