package main

import (
	"errors"
	"io/fs"
	"regexp"
	"strings"

	"github.com/redislock/redislock"
)

// Any argument may be a misplaced URL with a password. warnf masks the values
// that a message quotes, including those in the library's errors. A value that
// is printed without quotes must be masked by the caller.

const mask = "xxxxx" // as in url.URL.Redacted

var (
	// In a Redis URL the credentials end at the last @, even if they contain
	// an unescaped slash. Other URLs are plausible lock names, and may have an
	// @ in their path.
	urlCredentials    = regexp.MustCompile(`(?is)((?:rediss?|valkeys?|unix):/+).*@|(://)[^/]*@`)
	passwordParameter = regexp.MustCompile(`(?i)password=`)

	quotedValue = regexp.MustCompile(`"(\\.|[^"\\])*"(\.\.\.)?|'[^\s']*'`) // by Go or by Redis
	addressLike = regexp.MustCompile(`[^\s"]*(://|@|password=)(\S*[^\s"])?`)
)

// maskPassword masks the credentials of a URL in value, and everything after
// "password=". It masks user names too, since redis://word@host gives a password.
func maskPassword(value string) string {
	at := passwordParameter.FindStringIndex(value)
	if at == nil {
		return maskCredentials(value)
	}
	kept, dropped := value[:at[1]], value[at[1]:]
	if strings.Contains(dropped, "@") {
		return maskTruncated(kept + mask)
	}
	return maskCredentials(kept + mask)
}

// maskCredentials masks the credentials of a URL in value.
func maskCredentials(value string) string {
	return urlCredentials.ReplaceAllString(value, "${1}${2}"+mask+"@")
}

// maskTruncated is like maskCredentials for a value that may have been cut off
// before the @ that ends them.
func maskTruncated(value string) string {
	return strings.TrimSuffix(maskCredentials(value+"@"), "@")
}

// maskQuoted masks the password in each value that message quotes. The library
// marks a truncated value with three dots after the closing quote.
func maskQuoted(message string) string {
	return quotedValue.ReplaceAllStringFunc(message, func(match string) string {
		quoted, truncated := strings.CutSuffix(match, "...")
		end := len(quoted) - 1
		maskRest := maskCredentials
		if truncated {
			maskRest = maskTruncated
		}
		return match[:1] + maskRest(maskPassword(match[1:end])) + match[end:]
	})
}

// maskPath masks the password in the path of a file error, and returns err.
func maskPath(err error) error {
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		pathErr.Path = maskPassword(pathErr.Path)
	}
	return err
}

// maskInfo returns info without passwords in its name and metadata.
func maskInfo(info redislock.Info) redislock.Info {
	info.Name, info.Metadata = maskPassword(info.Name), maskPassword(info.Metadata)
	return info
}

// redact hides anything that resembles an address in arguments that a usage
// error repeats. It is too broad for other messages, which must show lock names
// such as "user@example.com".
func redact(args string) string {
	return addressLike.ReplaceAllString(maskPassword(args), "<address>")
}

// redactFlagError is like redact for an error from package flag.
func redactFlagError(err error) string {
	return addressLike.ReplaceAllString(maskQuoted(err.Error()), "<address>")
}
