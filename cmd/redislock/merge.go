package main

import (
	"cmp"
	"net/url"
	"strings"
)

// mergeSettings gives all addresses of a Cluster, or of all sentinels, the
// settings that any of them has. They make one client, so two values for a
// setting are an error. The names of the parameters must have been validated.
func mergeSettings(addresses []address) error {
	var scheme string
	var credentials *url.Userinfo
	parameters := make(url.Values)
	database := addresses[0].database()
	for _, a := range addresses {
		if !a.bare {
			if scheme = cmp.Or(scheme, a.url.Scheme); scheme != a.url.Scheme {
				return conflictError("TLS")
			}
		}
		if strings.Trim(a.url.User.String(), ":") != "" {
			if credentials = cmp.Or(credentials, a.url.User); *credentials != *a.url.User {
				return conflictError("the user or password")
			}
		}
		// Only the first address may introduce a database. A released version
		// reads "a b/3" as database 0, and would hold the same name there.
		if a.database() != "" && a.database() != cmp.Or(database, "0") {
			return conflictError("the database")
		}
		for name, values := range a.url.Query() {
			switch {
			case name == "db":
			case name == "addr":
				parameters[name] = append(parameters[name], values...)
			case parameters.Has(name) && parameters.Get(name) != values[0]:
				return conflictError("the parameter " + name)
			default:
				parameters[name] = values
			}
		}
	}
	for _, a := range addresses {
		*a.url = url.URL{
			Scheme: cmp.Or(scheme, a.url.Scheme), User: credentials, Host: a.url.Host,
			Path: "/" + database, RawQuery: parameters.Encode(),
		}
	}
	return nil
}

func conflictError(setting string) error {
	return usageErrorf("the addresses differ in %s; with -cluster or -sentinel they share their settings", setting)
}
