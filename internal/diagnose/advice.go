package diagnose

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
)

// Advise adds the remedy to an error that comes from a wrong setup, such as the
// ACL rules to add. It returns any other error unchanged. key is the lock key
// of the failed call, or empty.
func (d *Deployment) Advise(err error, key string) error {
	if !own.As(err, new(redis.Error)) && !own.Is(err, failure.ErrNotReplicated) {
		return err
	}
	text := own.Text(err)
	rules := commandRules(text)
	if keyDenied.MatchString(text) {
		rules = append(rules, keyRules(d.Config.Prefix, key)...)
	}
	switch {
	case len(rules) > 0:
		return withRules(err, rules)
	case d.Cluster == nil && failure.HasState(err, "MOVED"):
		return &advisedError{err, "the server is a node of a Redis Cluster, so use redis.NewClusterClient"}
	case strings.Contains(text, "cluster support disabled"):
		return &advisedError{err, "the server is not a Redis Cluster, so use redis.NewClient"}
	case shardsUnknown.MatchString(text):
		return &advisedError{err, "CLUSTER SLOTS failed too, so check that the user's ACL has +cluster|slots"}
	}
	return err
}

// An advisedError is an error followed by its remedy.
type advisedError struct {
	cause  error
	advice string
}

func (e *advisedError) Error() string { return e.cause.Error() + "; " + e.advice }
func (e *advisedError) Unwrap() error { return e.cause }

func withRules(err error, rules []string) error {
	return &advisedError{err, "add to the user's ACL: " + strings.Join(rules, " ")}
}

// Servers use the code NOPERM only outside scripts, so these match the text.
var (
	keyDenied     = regexp.MustCompile(`(?i)(no permissions to|can't) access (a|one of the|at least one of the) key`)
	channelDenied = regexp.MustCompile(`(?i)no permissions to access (a|one of the) channel|can't publish to the channel`)

	// commandDenied captures the name. Inside a script, Redis 7.0 and earlier
	// omit it, and the script or the transport appends it.
	commandDenied = regexp.MustCompile(
		`no permissions to run the '([\w|-]+)' command|can't run this command(?:[^;]*\(command ([\w, ]+)\))?`)

	// sharedCommand matches a command that only shared locks use.
	sharedCommand = regexp.MustCompile(`(?i)(?:run the '|\(command )(?:hset|hget|hdel|zscore|zcount)\b`)
)

// shardsUnknown matches how Redis 6.2 refuses CLUSTER SHARDS. go-redis 9.24 then
// tries CLUSTER SLOTS, but reports the first error if both fail.
var shardsUnknown = regexp.MustCompile(`(?i)unknown subcommand.*'shards'`)

// relatedRules lists the commands that need another rule than their own name.
// Redis 6.2 reports only the container of a subcommand, and +cluster or +client
// would allow administration. CLUSTER SHARDS can freeze a node after a failover,
// and go-redis reports its refusal only if CLUSTER SLOTS has failed too.
var relatedRules = map[string]string{
	"eval":           "+eval +evalsha",
	"evalsha":        "+eval +evalsha",
	"cluster":        "+cluster|slots",
	"cluster|shards": "+cluster|slots",
	"client":         "+client|setname",
	"pubsub":         "+pubsub|numsub +pubsub|channels",
}

// sharedRules are advised together. Otherwise following the advice could lead to
// a shared lock that can be acquired but not released.
var sharedRules = []string{"+hset", "+hget", "+hdel", "+zscore", "+zcount", "+zadd", "+zrange", "+zrem"}

// commandRules returns the rules that allow the commands which the text of an
// error reports as denied. The error of a quorum can report several.
func commandRules(text string) (rules []string) {
	denied := commandDenied.FindAllStringSubmatch(text, -1)
	if len(denied) > 0 && sharedCommand.MatchString(text) {
		rules = slices.Clone(sharedRules)
	}
	for _, match := range denied {
		for command := range strings.FieldsSeq(strings.ToLower(match[1] + match[2])) {
			command = strings.TrimSuffix(command, ",")
			rule, related := relatedRules[command]
			if !related {
				rule = "+" + command
			}
			if command != "or" && !slices.Contains(rules, rule) { // as in "GET or SET"
				rules = append(rules, rule)
			}
		}
	}
	return rules
}

// keyRules returns the rules that allow all keys under prefix. Without a prefix
// those would allow every key, so it takes key up to its first colon instead.
func keyRules(prefix, key string) []string {
	if prefix == "" {
		prefix = strings.SplitAfterN(key[:min(len(key), maxPattern)], ":", 2)[0]
	}
	if hashTag.MatchString(prefix) { // the other keys then start like the lock key
		return []string{"~" + pattern(prefix)}
	}
	return []string{"~" + pattern(prefix), "~{" + pattern(prefix)}
}

// maxPattern limits the bytes of a name that an error repeats.
const maxPattern = 64

var hashTag = regexp.MustCompile(`^[^{]*\{[^}]+\}`)

// channelRule returns the rule that allows the inboxes under prefix.
func channelRule(prefix string) string {
	if prefix == "" {
		prefix = "inbox:"
	}
	return "&" + pattern(prefix)
}

// pattern returns an ACL pattern that matches whatever starts with prefix.
func pattern(prefix string) string {
	var b strings.Builder
	for _, c := range []byte(prefix) {
		switch {
		case c <= ' ' || c == 0x7f: // a rule cannot contain white space
			b.WriteByte('?')
		case strings.IndexByte(`*?[\`, c) >= 0:
			fmt.Fprintf(&b, `\%c`, c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String() + "*"
}
