# shellcheck shell=bash
# Helpers shared by the scripts in this directory. Source this file from the
# repository root.

# shellcheck source=.ci/versions
. .ci/versions

readonly root=$PWD
readonly LIBRARY=github.com/redislock/redislock

# Pinned tools and servers are kept here between runs.
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/redislock-ci

# The name is short because a Unix socket path is limited to 107 bytes.
tmp=$(mktemp -d -t rl.XXXXXX)
readonly tmp
trap 'rm -rf "$tmp"' EXIT

# Results must not depend on a developer's flags or workspace. -modcacherw lets
# rm delete the temporary module caches. Debug information would only slow down
# the compiler.
export GOFLAGS='-buildvcs=false -modcacherw -gcflags=all=-dwarf=false' GOWORK=off

# In a container, the checkout may belong to another user.
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0=$root

fail() {
	printf 'FAIL: %s\n' "$*" >&2
	exit 1
}

# warn prints a message that .ci/run repeats in its summary.
warn() {
	printf 'WARNING: %s\n' "$*" | tee -a "$tmp/warnings" >&2
}

# retry COMMAND... tries a download up to three times.
retry() {
	"$@" || { sleep 3 && "$@"; } || { sleep 10 && "$@"; }
}

# capture COMMAND... runs the command in a subshell and sets $status. Writing
# `COMMAND || status=$?` would turn off `set -e` inside a shell function.
capture() {
	set +e
	(
		set -e
		"$@"
	)
	status=$?
	set -e
}

# for_each LIST FUNCTION calls the function with each word of LIST. It continues
# after a failure and fails at the end.
for_each() {
	local item status failed=()
	[ -n "$1" ] || fail "nothing to run $2 on"
	for item in $1; do
		printf -- '--- %s\n' "$item"
		capture "$2" "$item"
		[ "$status" -eq 0 ] || failed+=("$item")
	done
	[ "${#failed[@]}" -eq 0 ] || fail "${failed[*]}"
}

# in_modules LIST COMMAND... runs the command in each module directory of LIST,
# with $module set to that directory.
in_modules() {
	local module_command=("${@:2}")
	for_each "$1" in_module
}

in_module() {
	local module=$1
	cd "$root/$module" || return
	[ "$module" = . ] || [ ! -f go.work ] || export GOWORK=$PWD/go.work
	"${module_command[@]}"
}

# modules lists the module directories: ".", and then the nested ones as "./DIR".
modules() {
	find . -name go.mod -not -path '*/.*/*' -not -path '*/testdata/*' -printf '%h\n' | sort
}

# published_modules lists the modules that users import or install.
published_modules() {
	modules | grep -vE '^\./(bench|examples|internal)(/|$)'
}

# tool PACKAGE@VERSION prints the path of a Go tool, building it on first use.
tool() {
	local package=${1%@*} dir
	dir=$cache/tools/$(go env GOVERSION)/${1##*/}
	[ -x "$dir/${package##*/}" ] || GOBIN=$dir retry go install "$1" >&2 || return
	printf '%s\n' "$dir/${package##*/}"
}

# use_empty_module_cache NAME switches to a new module cache in $tmp/NAME, so
# that unpublished versions never enter the real one. Dependencies are copied
# from the real cache where possible.
use_empty_module_cache() {
	GOPROXY=file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)
	export GOPROXY GOMODCACHE=$tmp/$1 GONOSUMDB=$LIBRARY
}

# use_local_origin makes the go command fetch this repository from a local Git
# URL whose main branch is HEAD.
use_local_origin() {
	git init -q --bare -b main "$tmp/origin.git"
	git -C "$root" push -q --no-verify --tags "$tmp/origin.git" HEAD:refs/heads/main
	use_empty_module_cache from-git
	export GONOPROXY=${LIBRARY%/*} GIT_ALLOW_PROTOCOL=file GIT_CONFIG_COUNT=2 \
		GIT_CONFIG_KEY_1=url.file://$tmp/origin.git.insteadOf GIT_CONFIG_VALUE_1=https://$LIBRARY
}
