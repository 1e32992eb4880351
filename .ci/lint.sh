# shellcheck shell=bash
# Static checks. They cover every module, with its tests.

step_format() {
	local files
	files=$(gofmt -s -l .)
	[ -z "$files" ] || fail "run make fmt: $files"
	shellcheck --external-sources --check-sourced .ci/run .ci/modules .ci/mutation examples/failover/failover.sh
}

step_tidy() {
	bash .ci/modules check
	in_modules "$(modules)" check_module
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
