# shellcheck shell=bash
# Static checks. They cover every module, with its tests.

step_format() {
	local files
	files=$(gofmt -s -l .)
	[ -z "$files" ] || fail "run make fmt: $files"
	shellcheck --external-sources --check-sourced .ci/run .ci/modules .ci/mutation examples/failover/failover.sh
}

# step_crlf checks out the index as a clone on Windows does. If that changes no
# file, the results of the other steps hold for such a clone too.
step_crlf() {
	git -c core.autocrlf=false checkout-index --all --prefix="$tmp/lf/"
	git -c core.autocrlf=true checkout-index --all --prefix="$tmp/crlf/"
	diff -rq "$tmp/lf" "$tmp/crlf" || fail 'core.autocrlf changes these files; see .gitattributes'
}

step_tidy() {
	bash .ci/modules check
	in_modules "$(modules)" check_module
	check_aligned
}

# check_aligned fails if the library and the examples require different versions
# of a module. The README's two commands would then share fewer compiled packages.
check_aligned() {
	local drift
	drift=$({ go mod edit -json && go -C examples mod edit -json; } |
		jq -rs '[.[].Require[]] | group_by(.Path)[] | select(first.Version != last.Version) |
			"\(first.Path) \(first.Version) and \(last.Version)"')
	[ -z "$drift" ] || fail "require the same version in go.mod and examples/go.mod, and run make tidy: $drift"
}

check_module() {
	local dir=${module#.}
	go mod verify
	grep -qx " *- ${dir:-/}" "$root/.github/dependabot.yml" ||
		fail "$module is missing from .github/dependabot.yml"
}

step_build() {
	in_modules "$(modules)" go build -o /dev/null ./...
	in_modules "$(modules)" go vet ./...
}

step_lint() {
	in_modules "$(modules)" "$(tool "$STATICCHECK")" ./...
}

# step_errorlint runs the linter through go vet, which caches its results.
step_errorlint() {
	in_modules "$(modules)" go vet -vettool="$(tool "$ERRORLINT")" ./...
}

# step_workflow also checks the manual's example. An empty file would fail.
step_workflow() {
	awk '/^```/ { inside = /yaml/; next } inside' docs/command.md >"$tmp/example.yml"
	"$(tool "$ACTIONLINT")" .github/workflows/*.yml "$tmp/example.yml"
}
