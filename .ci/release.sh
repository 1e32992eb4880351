# shellcheck shell=bash
# Checks the published modules from a user's point of view.

# The systems that docs/command.md names, and a 32-bit architecture.
readonly PLATFORMS='darwin/arm64 freebsd/amd64 netbsd/amd64 openbsd/amd64 linux/arm'

# public_packages lists the importable packages of the current module.
public_packages() {
	go list -f '{{if ne .Name "main"}}{{.ImportPath}}{{end}}' ./... | sed -E '\#/internal(/|$)#d'
}

step_cross() {
	for_each "$PLATFORMS" compile_for
}

# compile_for OS/ARCH disables optimization to save time, since nothing runs the
# result.
compile_for() {
	export GOOS=${1%/*} GOARCH=${1#*/} CGO_ENABLED=0
	in_modules "$(published_modules)" compile_module
}

# A command has no public packages, so go build defaults to its main.
compile_module() {
	local quick='-gcflags=all=-N -l -dwarf=false'
	public_packages | xargs go build -o /dev/null "$quick" -ldflags=-w
	# In a test, an untyped fence overflows a 32-bit int. This compiles the tests
	# without linking them.
	[ "$GOARCH" != arm ] || go list -export -test "$quick" ./... >/dev/null
}

step_pins() {
	in_modules "$(published_modules | grep /)" check_pin
}

# check_pin fails if users could not install the module, because it pins a commit
# or tag that is not on this branch. A squash merge or a rebase does that.
check_pin() {
	local version revision
	version=$(go mod edit -json | jq -r --arg path "$LIBRARY" '.Require[] | select(.Path == $path).Version')
	revision=$version
	[[ ! $version =~ [0-9]{14}-([0-9a-f]{12})$ ]] || revision=${BASH_REMATCH[1]}
	git merge-base --is-ancestor "$revision" HEAD 2>/dev/null ||
		fail "$module pins $revision, which is not in the history of HEAD: fetch all commits and tags, or run make pin on main and commit"
}

# in_released_modules COMMAND... runs the command in each module that was
# importable in the last release. It extracts that release to $release, a fixed
# path, so that the build cache knows it.
in_released_modules() {
	local release=$cache/release-$LAST_RELEASE
	mkdir -p "$release"
	git archive "$LAST_RELEASE" | tar -x -C "$release"
	in_modules "$(cd "$release" && published_modules | grep -v '^./cmd/')" "$@"
}

download_release() {
	retry go -C "$release/$module" mod download
}

step_apidiff() {
	in_released_modules check_api
}

check_api() {
	local apidiff changes path=$LIBRARY${module#.}
	apidiff=$(tool "$APIDIFF")
	env -C "$release/$module" "$apidiff" -m -w "$tmp/api" "$path"
	# apidiff exits with status 0 even when it finds incompatible changes.
	changes=$("$apidiff" -m -incompatible "$tmp/api" "$path" 2> >(grep -v '^Ignoring internal' >&2))
	[ -z "$changes" ] || fail "incompatible changes:"$'\n'"$changes"
}

# step_installable installs each module at HEAD outside the checkout: first from
# a Git URL, then from the zips that this produced, as a proxy would serve them.
# It does not see uncommitted changes.
step_installable() {
	local -A versions
	local module

	# -trimpath lets the two module caches share compiled packages.
	export GOFLAGS="$GOFLAGS -trimpath" CGO_ENABLED=0
	use_local_origin
	in_modules "$(published_modules)" install_module

	for module in $(published_modules); do
		versions[$module]=$(go -C "$tmp" list -m -f '{{.Version}}' "$LIBRARY${module#.}@main")
	done
	rm -rf "$tmp/origin.git"
	# With either set, go would search only the cached root module for a package.
	unset GONOPROXY GOPRIVATE
	use_empty_module_cache from-zips
	in_modules "$(published_modules)" install_module
}

install_module() {
	local path=$LIBRARY${module#.} version=${versions[$module]:-main} packages
	export GOWORK=off
	if [[ $module = ./cmd/* ]]; then
		cd "$(mktemp -d)"
		GOBIN=$PWD go install "$path@$version"
		"./${path##*/}" version
		return
	fi
	packages=$(public_packages)
	cd "$(mktemp -d)"
	# The quick start takes real locks, so it needs the embedded scripts.
	cp "$root/examples/quickstart/main.go" .
	echo 'package main' >imports.go
	xargs printf 'import _ "%s"\n' <<<"$packages" >>imports.go
	go mod init consumer
	go get "$path@$version"
	go run -mod=mod .
}
