package main

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const defaultURL = "redis://localhost:6379"

// An address is a validated URL with the scheme redis, rediss or unix.
//
// In a malformed address any part may be a password, so errors never quote the
// input. They do not wrap the errors of net/url and go-redis, which quote it.
type address struct {
	url  *url.URL
	bare bool // given as host:port, without a scheme
}

// String returns the host and port, or the path of the socket.
func (a address) String() string {
	if a.network() == "unix" {
		return a.url.Path
	}
	return net.JoinHostPort(a.url.Hostname(), cmp.Or(a.url.Port(), "6379"))
}

func (a address) network() string {
	if a.url.Scheme == "unix" {
		return "unix"
	}
	return "tcp"
}

func (a address) usesTLS() bool { return a.url.Scheme == "rediss" }

// database returns the number of the database, or "" if none is given.
func (a address) database() string {
	return cmp.Or(canonicalNumber(a.url.Query().Get("db")), pathDatabase(a.url))
}

func pathDatabase(u *url.URL) string {
	if u.Scheme == "unix" {
		return ""
	}
	return canonicalNumber(strings.Trim(u.Path, "/"))
}

// canonicalNumber drops a plus sign and leading zeros from a number.
func canonicalNumber(text string) string {
	if n, err := strconv.Atoi(text); err == nil {
		return strconv.Itoa(n)
	}
	return text
}

func (a address) skipsVerification() bool {
	skip, _ := strconv.ParseBool(a.url.Query().Get("skip_verify"))
	return skip
}

// parseAddresses parses the -redis flags, or else the value of REDIS_URL, or
// else the default. A bare host:port gets bareScheme.
func parseAddresses(flags []string, variable, bareScheme string) ([]address, error) {
	if len(flags) == 0 {
		flags = []string{cmp.Or(variable, defaultURL)}
	}
	var all []address
	for _, list := range flags {
		words := strings.Fields(unquote(strings.TrimSpace(list)))
		if len(words) == 0 {
			return nil, addressError(errors.New("it is empty"))
		}
		for _, word := range words {
			a, err := parseAddress(unquote(word), bareScheme)
			if err != nil {
				return nil, addressError(err)
			}
			all = append(all, a)
		}
	}
	return all, nil
}

func addressError(reason error) error {
	return usageErrorf("the URL of Redis is wrong: %w; a valid one is %s", reason, defaultURL)
}

// unquote removes a pair of surrounding quotes, which env files often keep.
func unquote(text string) string {
	for _, quote := range []string{`"`, `'`} {
		if strings.Count(text, quote) == 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return text[1 : len(text)-1]
		}
	}
	return text
}

var (
	errUnescaped = errors.New("its user or password has characters that must be escaped, such as / as %2F")
	errHostPort  = errors.New("its host or port is invalid")

	schemes = map[string]string{"redis": "redis", "rediss": "rediss", "valkey": "redis", "valkeys": "rediss", "unix": "unix"}

	hostName     = regexp.MustCompile(`^[\w.-]+$`)
	databasePath = regexp.MustCompile(`^/*\d*/*$`)
	badParameter = regexp.MustCompile(`^redis: (invalid \w+ (number|duration|boolean))`)
)

// parseAddress is stricter than go-redis, which substitutes localhost:6379 for
// whatever it does not find in a URL.
func parseAddress(text, bareScheme string) (address, error) {
	if host, port, err := net.SplitHostPort(text); err == nil && validHost(host) && validPort(port) {
		return address{url: &url.URL{Scheme: bareScheme, Host: net.JoinHostPort(host, port)}, bare: true}, nil
	}
	switch {
	case validHost(strings.Trim(text, "[]")):
		return address{}, errors.New("it has neither a port nor a scheme: add the port, as in host:6379 or [::1]:6379")
	case strings.HasPrefix(text, "/"):
		return address{}, errors.New("a socket needs a scheme, as in unix:///run/redis.sock")
	}
	if host, port, err := net.SplitHostPort(text); err == nil && strings.Trim(port, "0123456789") == "" {
		if host == "" {
			return address{}, errors.New("it has no host: add one, as in localhost:6379")
		}
		if validHost(host) {
			return address{}, errors.New("its port must be between 1 and 65535")
		}
	}
	scheme, rest, found := strings.Cut(text, ":/")
	if scheme = schemes[strings.ToLower(scheme)]; scheme == "" || !found {
		return address{}, errors.New("it is not host:port, and its scheme is not redis://, rediss://, valkey://, valkeys:// or unix://")
	}
	u, err := url.Parse(scheme + ":/" + rest)
	if err != nil {
		if at := strings.LastIndex(rest, "@"); at >= 0 {
			if _, err := url.Parse("redis://" + rest[at+1:]); err == nil {
				return address{}, errUnescaped
			}
		}
		return address{}, errHostPort
	}
	if u.Hostname() == "" && u.Port() != "" { // a port alone names a local server
		u.Host = net.JoinHostPort("localhost", u.Port())
	}
	return address{url: u}, validateURL(u)
}

func validateURL(u *url.URL) error {
	// An unescaped /, ? or # in a password pushes the @ past the host.
	firstParameter, _, _ := strings.Cut(u.RawQuery, "=")
	if strings.Contains(u.Fragment+firstParameter, "@") || u.Scheme != "unix" && strings.Contains(u.Path, "@") {
		return errUnescaped
	}
	if _, err := url.ParseQuery(u.RawQuery); err != nil {
		return errors.New("its parameters are malformed")
	}
	switch {
	case u.Scheme == "unix":
		if u.Path == "" || u.Host != "" && u.Host != "localhost" {
			return errors.New("a socket needs an absolute path, as in unix:///run/redis.sock")
		}
		if strings.Contains(strings.ToLower(u.Path), "password=") { // messages show the path
			return errors.New("a password goes before the path, as in unix://:password@/run/redis.sock")
		}
	case u.Hostname() == "":
		return errors.New("it has no host")
	case !validHost(u.Hostname()), strings.HasSuffix(u.Host, ":"), u.Port() != "" && !validPort(u.Port()):
		return errHostPort
	case !databasePath.MatchString(u.Path):
		return errors.New("invalid database number")
	}
	return checkNothingIgnored(u)
}

// checkNothingIgnored refuses the parts of a URL that go-redis would skip.
func checkNothingIgnored(u *url.URL) error {
	parameters := u.Query()
	for name, values := range parameters {
		if name != "addr" && len(slices.Compact(values)) > 1 {
			return errors.New("a parameter has two values")
		}
	}
	switch inPath, inQuery := pathDatabase(u), canonicalNumber(parameters.Get("db")); {
	case strings.HasPrefix(inQuery, "-"):
		return errors.New("invalid database number")
	case inPath != "" && inQuery != "" && inPath != inQuery:
		return errors.New("it names two databases")
	case u.Fragment != "":
		return errors.New("it has a #, which must be escaped as %23")
	}
	return nil
}

func validHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return hostName.MatchString(host) || err == nil && (ip.Zone() == "" || hostName.MatchString(ip.Zone()))
}

func validPort(port string) bool {
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n > 0
}

// clientOptions converts addresses with one of the URL parsers of go-redis.
func clientOptions[O any](addresses []address, parse func(string) (*O, error)) ([]*O, error) {
	var all []*O
	for _, a := range addresses {
		o, err := parse(a.url.String())
		if err != nil {
			reason := "it has an unknown or invalid parameter"
			if match := badParameter.FindStringSubmatch(err.Error()); match != nil {
				reason = match[1]
			} else if strings.HasPrefix(err.Error(), "redis: invalid URL scheme") {
				reason = "-cluster and -sentinel need a host and port"
			}
			return nil, addressError(errors.New(reason))
		}
		all = append(all, o)
	}
	return all, nil
}
