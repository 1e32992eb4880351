package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressSpellings(t *testing.T) {
	for text, want := range map[string]string{
		"":                          defaultURL,
		"redis:7001":                "redis://redis:7001",
		"[::1]:7001":                "redis://[::1]:7001",
		"redis://:7002":             "redis://localhost:7002",
		"rediss://:pw@:7002/1":      "rediss://:pw@localhost:7002/1",
		"valkey://h/2":              "redis://h/2",
		"VALKEYS://u:p%23@h:1":      "rediss://u:p%23@h:1",
		`"redis://h:1"`:             "redis://h:1",
		`'a:1 b:2'`:                 "redis://a:1 redis://b:2",
		`"a:1" "b:2"`:               "redis://a:1 redis://b:2",
		"redis://:a@b@h":            "redis://:a%40b@h",
		"redis://h?client_name=a@b": "redis://h?client_name=a@b",
		"unix:///run/redis@1.sock":  "unix:///run/redis@1.sock",
	} {
		var s servers
		require.NoError(t, s.configure(text), text)
		var got []string
		for _, a := range s.addresses {
			got = append(got, a.url.String())
		}
		require.Equal(t, want, strings.Join(got, " "))
	}
}

func TestBadAddressIsRejectedWithoutEcho(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "empty",
		` "" `:                           "empty",
		"secret":                         "add the port",
		"127.0.0.1":                      "add the port",
		"127.0.0.1:99999":                "between 1 and 65535",
		":7002":                          "no host",
		"[::1]":                          "add the port",
		"/run/secret.sock":               "unix://",
		"redis:secret":                   "scheme",
		"secret://h":                     "scheme",
		"h:1,password=secret":            "scheme",
		"redis://":                       "no host",
		"redis:/h:1":                     "no host",
		"redis://:secret@/1":             "no host",
		"redis://:7002#secret@h":         "escaped",
		"redis://:70000":                 "host or port",
		"unix:///r.sock,password=secret": "before the path",
		"redis://:#secret@h:7002":        "escaped",
		"redis://:?secret@h:7002":        "escaped",
		"redis://u:12/secret@h":          "escaped",
		"redis://h:":                     "host or port",
		"redis://h:70000":                "host or port",
		"redis://h:7002,password=secret": "host or port",
		"redis://h,password=secret":      "host or port",
		"redis://h/secret":               "database",
		"redis://h?secret":               "parameter",
		"redis://h?db=1;secret":          "parameter",
		"redis://h?read_timeout=secret":  "invalid read_timeout duration",
		"unix://secret@run/redis.sock":   "absolute path",
	} {
		for _, s := range []*servers{{}, {cluster: true}, {sentinel: "primary"}} {
			s.urls = []string{text}
			var exit *exitError
			require.ErrorAs(t, s.configure("redis://fallback"), &exit, text)
			require.Equal(t, statusUsage, exit.status, text)
			require.ErrorContains(t, exit, want, text)
			require.NotContains(t, exit.Error(), "secret")
		}
	}
}

func TestSentinelNameIsNotAURL(t *testing.T) {
	s := servers{sentinel: "redis://:secret@h:26379"}
	var exit *exitError
	require.ErrorAs(t, s.configure(""), &exit)
	require.Equal(t, statusUsage, exit.status)
	require.ErrorContains(t, exit, "name of the primary")
	require.NotContains(t, exit.Error(), "secret")
}
