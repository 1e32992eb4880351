package main

import (
	"cmp"
	"crypto/tls"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A settingCase is a row in the table of settings.
type settingCase struct {
	// urls has a pattern for each address, in which H is its host and port. The
	// last is repeated. A row with several does not apply to one server.
	urls     string
	flags    string
	password string // REDISCLI_AUTH

	// Where the setting is used, the servers require this of the client.
	login   string // user:password
	tls     bool
	cert    bool
	request string

	only    string // the modes that the row applies to; all if empty
	refused string // the modes that exit with 64
}

const (
	allModes    = "one quorum cluster sentinel"
	mergedModes = "cluster sentinel"
)

var settingCases = []settingCase{
	// User and password.
	{urls: "redis://:secret@H", login: "default:secret"},
	{urls: "redis://secret@H", login: "default:secret"},
	{urls: "redis://alice:secret@H", password: "other", login: "alice:secret"},
	{urls: "H", password: "secret", login: "default:secret"},
	{urls: "redis://alice@H", password: "secret", login: "alice:secret"},
	{urls: "redis://alice:@H", password: "secret", login: "alice:secret"},
	{urls: "redis://alice@H", login: "alice:" + anyPassword},
	{urls: "redis://alice:@H", login: "alice:" + anyPassword},
	{urls: "redis://alice:secret@H H", login: "alice:secret", only: mergedModes},
	{urls: "H redis://alice:secret@H", password: "other", login: "alice:secret", only: mergedModes},
	{urls: "redis://:secret@H redis://:secret2@H", only: mergedModes, refused: mergedModes},
	{urls: "redis://alice:secret@H redis://bob:secret@H", only: mergedModes, refused: mergedModes},
	{urls: "redis://H?password=secret", login: "default:secret", refused: "one quorum cluster"},
	{urls: "redis://H?username=alice&password=secret", login: "alice:secret", refused: "one quorum cluster"},
	{urls: "redis://H?username=alice", password: "secret", login: "alice:secret", refused: "one quorum cluster"},
	{urls: "redis://H?username=alice", login: "alice:" + anyPassword, only: "sentinel"},
	{urls: "redis://:secret@H?username=alice", login: "alice:secret", only: "sentinel"},
	{urls: "H redis://H?password=secret", login: "default:secret", only: "sentinel"},

	// Database.
	{urls: "redis://H/0"},
	{urls: "redis://H redis://H/0"},
	{urls: "redis://H/3", request: "select 3", refused: "cluster"},
	{urls: "redis://H?db=3", request: "select 3", refused: "cluster"},
	{urls: "redis://H/03?db=3", request: "select 3", refused: "cluster"},
	{urls: "redis://H/3 H", request: "select 3", only: mergedModes, refused: "cluster"},
	{urls: "redis://H/3 redis://H?db=3", request: "select 3", refused: "cluster"},
	{urls: "H redis://H/3", request: "select 3", refused: mergedModes},
	{urls: "H redis://H?db=3", request: "select 3", refused: mergedModes},
	{urls: "redis://H/2 redis://H/3", request: "select 3", refused: mergedModes},
	{urls: "redis://H/2?db=3", refused: allModes},
	{urls: "redis://H?db=2&db=3", refused: allModes},
	{urls: "redis://H?db=-3", refused: allModes},
	{urls: "redis://H#/3", refused: allModes},

	// TLS.
	{urls: "rediss://H", flags: "-cacert ca.crt", tls: true},
	{urls: "H", flags: "-cacert ca.crt", tls: true},
	{urls: "H valkeys://H", flags: "-cacert ca.crt -cert client.crt -key client.key", tls: true, cert: true},
	{urls: "rediss://H", flags: "-cacert ca.crt -cert client.crt -key client.key", tls: true, cert: true},
	{urls: "rediss://H?skip_verify=true", tls: true},
	{urls: "H rediss://H?skip_verify=true", tls: true, only: mergedModes},
	{urls: "rediss://H?skip_verify=secret", only: "cluster", refused: "cluster"},
	{urls: "rediss://H?skip_verify=false", flags: "-cacert ca.crt", tls: true},
	{urls: "redis://H rediss://H", only: mergedModes, refused: mergedModes},
	{urls: "rediss://H redis://H", only: mergedModes, refused: mergedModes},
	{urls: "redis://H", flags: "-cacert ca.crt", refused: allModes},
	{urls: "redis://H", flags: "-cert client.crt -key client.key", refused: allModes},
	{urls: "redis://H?skip_verify=true", refused: allModes},
	{urls: "rediss://H?skip_verify=true", flags: "-cacert ca.crt", refused: allModes},

	// Parameters.
	{urls: "redis://H?client_name=cron", request: "setname cron"},
	{urls: "H redis://H?client_name=cron", request: "setname cron"},
	{urls: "redis://H?client_name=a redis://H?client_name=b", request: "setname b", refused: mergedModes},
	{urls: "redis://H?secret=1", refused: allModes},
	{urls: "H redis://H?secret=1", refused: allModes},
	{urls: "redis://H?addr=H", refused: "one quorum"},
	{urls: "redis://H?master_name=primary", refused: "one quorum cluster"},
	{urls: "redis://H?master_name=other", refused: allModes},
	{urls: "redis://H?replica_only=true", refused: "one quorum cluster sentinel"},
	{urls: "redis://H?route_randomly=true", refused: "one quorum sentinel"},
	{urls: "redis://H?route_by_latency=true", refused: "one quorum sentinel"},
	{urls: "redis://H?context_timeout_enabled=false", refused: allModes},
}

func TestEverySettingIsUsedOrRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config := serverTLS(t, dir)
	for mode := range strings.FieldsSeq(allModes) {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			for _, c := range settingCases {
				if !strings.Contains(cmp.Or(c.only, allModes), mode) || mode == "one" && strings.Contains(c.urls, " ") {
					continue
				}
				for _, source := range []string{"variable", "flag"} {
					name := strings.ReplaceAll(c.urls, "/", "|") + " " + c.flags + " by " + source
					t.Run(name, func(t *testing.T) { c.check(t, mode, source, dir, config) })
				}
			}
		})
	}
}

// start starts the servers of a mode. It returns those whose addresses are
// given, and those that may store locks.
func (c settingCase) start(t *testing.T, mode string, config *tls.Config) (given, stores []*mockServer) {
	if !c.tls {
		config = nil
	} else if c.cert {
		config = config.Clone()
		config.ClientAuth = tls.RequireAnyClientCert
	}
	for range map[string]int{"one": 1, "quorum": 3, "cluster": 2, "sentinel": 2}[mode] {
		given = append(given, startMock(t, config))
	}
	stores = given
	if mode == "sentinel" {
		stores = []*mockServer{startMock(t, config)}
		monitor(t, stores[0], given...)
	}
	if user, password, ok := strings.Cut(c.login, ":"); ok {
		protected := stores
		if !strings.Contains(c.urls, "?") { // parameters apply only to the primary
			protected = slices.Concat(stores, given)
		}
		for _, m := range protected {
			m.RequireUserAuth(user, password)
		}
	}
	return given, stores
}

func (c settingCase) check(t *testing.T, mode, source, dir string, config *tls.Config) {
	given, stores := c.start(t, mode, config)
	line := "REDISCLI_AUTH=" + c.password + " redislock " + c.flags +
		map[string]string{"cluster": " -cluster", "sentinel": " -sentinel primary"}[mode]
	patterns, variable := strings.Fields(c.urls), ""
	for i, m := range given {
		url := strings.ReplaceAll(patterns[min(i, len(patterns)-1)], "H", m.Addr())
		if source == "flag" {
			line, variable = line+" -redis '"+url+"'", "overridden"
		} else {
			variable += url + " "
		}
	}
	p := startShell(t, variable, dir, line+" -node-timeout 30s show a")
	status := p.wait()
	require.NotContains(t, p.stderr.String(), "secret")
	requests := func(servers []*mockServer) (all string) {
		for _, m := range servers {
			all += m.requests.String()
		}
		return all
	}
	if strings.Contains(c.refused, mode) {
		require.Equal(t, statusUsage, status, "%s", &p.stderr)
		require.Empty(t, requests(given))
		return
	}
	require.Equal(t, statusFree, status, "%s", &p.stderr)
	require.Contains(t, requests(stores), "lock:a")
	require.Contains(t, requests(stores), c.request)
}
