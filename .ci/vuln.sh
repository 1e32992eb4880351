# shellcheck shell=bash
# Scans for known vulnerabilities.

step_vulnerabilities() {
	local govulncheck database=()
	govulncheck=$(tool "$GOVULNCHECK")

	# A scanner that cannot read its database also reports nothing. So it must
	# first catch a canary that calls a vulnerable version of go-redis.
	mkdir "$tmp/canary"
	cd "$tmp/canary" || return
	printf 'module canary\ngo 1.25\nrequire %s v9.7.2\n' "$GO_REDIS" >go.mod
	printf 'package main\nimport "%s"\nfunc main() { redis.NewClient(nil).Ping(nil) }\n' "$GO_REDIS" >main.go
	retry go mod tidy
	choose_database
	scan
	grep -qw GO-2025-3540 <<<"$(reachable '!=')" || fail 'govulncheck missed GO-2025-3540 in the canary'

	in_modules "$(cd "$root" && modules)" scan_module
}

# choose_database falls back from the online database to the module that it is
# built from. That module has no index, but govulncheck builds one for a flat
# directory of reports. The canary guards this undocumented behaviour.
choose_database() {
	local download
	timeout 20 "$govulncheck" -scan module -format json &>/dev/null && return
	download=$(retry go -C "$tmp" mod download -json golang.org/x/vulndb@latest) ||
		fail 'cannot reach the vulnerability database or golang.org/x/vulndb'
	database=(-db "file://$(jq -rs 'last.Dir' <<<"$download")/data/osv")
	printf 'database: %s\n' "${database[1]}"
}

scan() {
	"$govulncheck" "$@" "${database[@]}" -format json ./... >"$tmp/scan.json"
}

# reachable OPERATOR lists the last scan's vulnerabilities that the code can
# call, either inside (==) or outside (!=) the standard library.
reachable() {
	jq -r ".finding | select(.trace[0].function and .trace[0].module $1 \"stdlib\") | .osv" "$tmp/scan.json" | sort -u | xargs
}

# scan_module follows calls only in published modules, because that is slow.
# Findings in other modules are listed without failing the step.
scan_module() {
	local level=package found
	if grep -qxF "$module" <<<"$(cd "$root" && published_modules)"; then level=symbol; fi
	scan -scan "$level"
	"$govulncheck" -mode convert <"$tmp/scan.json" || [ $? -eq 3 ] # 3 means findings

	# No change to this repository can fix the installed standard library.
	found=$(reachable '==')
	[ -z "$found" ] || warn "$module reaches vulnerabilities in $(go env GOVERSION): $found"
	found=$(reachable '!=')
	[ -z "$found" ] || fail "reachable vulnerabilities: $found"
}
