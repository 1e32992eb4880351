# shellcheck shell=bash
# Installs what the other steps need.

PATH=$PATH:$cache/bin

# Each entry is a command and the Debian package that provides it.
readonly PACKAGES=(
	redis-server:redis-server gcc:gcc jq:jq shellcheck:shellcheck luacheck:lua-check
	zsh:zsh fish:fish less:less tmux:tmux setsid:util-linux ps:procps
)

install_packages() {
	local entry missing=()
	for entry in "${PACKAGES[@]}"; do
		command -v "${entry%:*}" >/dev/null || missing+=("${entry#*:}")
	done
	# Debian keeps the PostgreSQL server out of PATH.
	command -v postgres >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || missing+=(postgresql)
	[ "${#missing[@]}" -eq 0 ] || apt_install "${missing[@]}"
	command -v promtool >/dev/null || install_promtool
	redis-server --version
}

apt_install() (
	command -v apt-get >/dev/null || fail "please install: $*"
	# Tests start their own servers, so keep packages from starting services.
	if [ ! -e /usr/sbin/policy-rc.d ]; then
		trap 'rm -f /usr/sbin/policy-rc.d' EXIT
		printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
		chmod +x /usr/sbin/policy-rc.d
	fi
	retry apt-get update -q
	# The race detector needs cgo, and cgo needs libc6-dev.
	DEBIAN_FRONTEND=noninteractive retry apt-get install -qy --no-install-recommends "$@" libc6-dev
)

# install_promtool extracts one binary from the prometheus package, which has
# many dependencies that the tests of the alerts do not need.
install_promtool() (
	command -v apt-get >/dev/null || fail 'please install: promtool'
	cd "$(mktemp -d)"
	apt-get download -q prometheus || { retry apt-get update -q && retry apt-get download -q prometheus; }
	dpkg-deb -x prometheus_*.deb .
	install -D usr/bin/promtool "$cache/bin/promtool"
)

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

# download fetches what the default steps need, with retries, so that a network
# error does not look like a failed test.
download() {
	go version
	in_modules "$(modules)" download_dependencies
	GOTOOLCHAIN=$NEWEST_GO retry go version
	for_each "$SERVERS $KVROCKS" server_dir
}

download_dependencies() {
	retry go list -deps -test ./... >/dev/null
}
