# shellcheck shell=bash
# Installs what the other steps need.

# Each entry is a command and the Debian package that provides it.
readonly PACKAGES=(
	redis-server:redis-server gcc:gcc jq:jq shellcheck:shellcheck luacheck:lua-check
	promtool:prometheus zsh:zsh fish:fish less:less tmux:tmux setsid:util-linux ps:procps tini:tini
)

step_packages() {
	local entry missing=()
	for entry in "${PACKAGES[@]}"; do
		command -v "${entry%:*}" || missing+=("${entry#*:}")
	done
	# Debian keeps the PostgreSQL server out of PATH.
	command -v postgres || compgen -G '/usr/lib/postgresql/*/bin/postgres' || missing+=(postgresql)
	[ "${#missing[@]}" -gt 0 ] || return 0

	command -v apt-get >/dev/null || fail "please install: ${missing[*]}"
	# Tests start their own servers, so keep packages from starting services.
	if [ ! -e /usr/sbin/policy-rc.d ]; then
		trap 'rm -f /usr/sbin/policy-rc.d' EXIT
		printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
		chmod +x /usr/sbin/policy-rc.d
	fi
	retry apt-get update -q
	# The race detector needs cgo, and cgo needs libc6-dev.
	DEBIAN_FRONTEND=noninteractive retry apt-get install -qy --no-install-recommends "${missing[@]}" libc6-dev
}

# server_dir PACKAGE=VERSION prints the directory of the package's binaries,
# installing it from conda-forge on first use.
server_dir() {
	local prefix=$cache/servers/${1/=/-}
	if [ ! -e "$prefix/.installed" ]; then
		command -v micromamba >/dev/null || fail "please install micromamba to test on $1"
		rm -rf "$prefix"
		MAMBA_ROOT_PREFIX=$cache/mamba retry micromamba create --quiet --yes \
			--override-channels -c conda-forge -p "$prefix" "$1" >&2 || return
		touch "$prefix/.installed"
	fi
	printf '%s\n' "$prefix/bin"
}

# step_download fetches what the default steps need, with retries, so that a
# network error does not look like a failed test.
step_download() {
	go version
	in_modules "$(modules)" retry go list -deps -test -f '{{""}}' ./...
	in_released_modules download_release
	for_each "$SERVERS $KVROCKS" server_dir
	for_each "$STATICCHECK $APIDIFF" tool
}
