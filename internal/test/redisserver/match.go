package redisserver

import (
	"slices"
	"strings"
)

// A Match selects requests by their arguments; args[0] is the command name as
// sent. A relay calls it serially. It must not modify args or call the relay.
type Match func(args []string) bool

// Command matches any of the named commands, ignoring case.
func Command(names ...string) Match {
	return func(args []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, args[0]) })
	}
}
