package transport

import (
	"crypto/sha1" // identifies scripts in Redis; not used for security
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// A Script is a Lua script and its digest. It is safe for concurrent use.
type Script struct {
	Name string // identifies the script to the caller; never sent

	text func() scriptText
}

type scriptText struct {
	source string
	digest any // a string, boxed once
}

// NewScript concatenates parts into a script.
func NewScript(parts ...string) *Script {
	return LazyScript("", func() string { return strings.Join(parts, "") })
}

// LazyScript returns a script that calls load when it is first used.
func LazyScript(name string, load func() string) *Script {
	return &Script{Name: name, text: sync.OnceValue(func() scriptText {
		source := load()
		sum := sha1.Sum([]byte(source))
		return scriptText{source, hex.EncodeToString(sum[:])}
	})}
}

// Source returns the script as it is sent.
func (s *Script) Source() string { return s.text().source }

// Digest returns the SHA-1 of the source, in hex.
func (s *Script) Digest() string { return s.text().digest.(string) }

// Unexpected returns the error for a malformed reply.
func Unexpected(reply string) error {
	return fmt.Errorf("unexpected script reply %.20q", reply)
}

var (
	scriptLine = regexp.MustCompile(`user_script: ?(\d+)`)
	redisCall  = regexp.MustCompile(`redis\.call\('(\w+)'`)
	// commandRefused matches the errors for a forbidden or unknown command.
	commandRefused = regexp.MustCompile(`(?i)can't run this command|unknown (\w+ )?command|not allowed from script`)
)

// nameCommand appends the name of the command to err if the server refused to
// let s call it. Such errors often give only a line number.
func (s *Script) nameCommand(err error) error {
	if err == nil || !commandRefused.MatchString(err.Error()) {
		return err
	}
	match := scriptLine.FindStringSubmatch(err.Error())
	if match == nil || strings.Contains(err.Error(), "(command ") {
		return err
	}
	lines := strings.Split(s.Source(), "\n")
	n, _ := strconv.Atoi(match[1])
	if n < 1 || n > len(lines) {
		return err
	}
	var names []string
	for _, call := range redisCall.FindAllStringSubmatch(lines[n-1], -1) {
		names = append(names, call[1])
	}
	if names == nil {
		return err
	}
	return fmt.Errorf("%w (command %s)", err, strings.Join(names, " or "))
}
