package protocol

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/redislock/redislock/internal/transport"
)

// The codes that replies start with; see lua/lib/codes.lua.
const (
	codeNotHeld     = "0"
	codeDone        = "1"
	codeRevoked     = "2"
	codeAlreadyKept = "3"
)

// tagLength is how many bytes of its token a reply starts with.
const tagLength = 8

// tagOf returns the start of the replies to a request about token. Another
// library's token may be empty, which leaves only the separator.
func tagOf(token string) string { return cmp.Or(token[:min(len(token), tagLength)], " ") }

// ParseDone parses a reply that only says whether the script took effect.
func ParseDone(reply string) (done bool, err error) {
	if reply != codeNotHeld && reply != codeDone {
		return false, transport.Unexpected(reply)
	}
	return reply == codeDone, nil
}

// counted parses space-separated strings of the form "length string".
func counted(reply string) (texts []string, ok bool) {
	for reply != "" {
		word, rest, _ := strings.Cut(reply, " ")
		n, err := strconv.Atoi(word)
		if err != nil || n < 0 || n > len(rest) {
			return nil, false
		}
		texts = append(texts, rest[:n])
		reply = strings.TrimPrefix(rest[n:], " ")
	}
	return texts, true
}

// leading parses len(into) integers at the start of reply and returns the rest.
func leading(reply string, into []int64) (text string, err error) {
	text = reply
	for i := range into {
		word, rest, found := strings.Cut(text, " ")
		if into[i], err = strconv.ParseInt(word, 10, 64); err != nil || !found && i < len(into)-1 {
			return "", transport.Unexpected(reply)
		}
		text = rest
	}
	return text, nil
}

// integers parses a reply of one to len(into) integers and returns their count.
func integers(reply string, into []int64) (count int, err error) {
	for word := range strings.SplitSeq(reply, " ") {
		if count == len(into) {
			return 0, transport.Unexpected(reply)
		}
		if into[count], err = strconv.ParseInt(word, 10, 64); err != nil {
			return 0, transport.Unexpected(reply)
		}
		count++
	}
	return count, nil
}
