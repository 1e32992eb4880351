# shellcheck shell=bash
# The steps that run tests. Unless a step says otherwise, it uses the installed
# Go and redis-server, and the go-redis in go.mod, which is the oldest supported.

# The default is a number of inputs: if a time limit expires while an input is
# being minimized, go test can fail without reporting the input.
readonly FUZZ_TIME=${FUZZ_TIME:-5000x}

# A cached result says nothing about this machine's servers, and vet has its own
# step. The timeout turns a hang into a goroutine dump.
readonly TIMEOUT=25m
GOFLAGS+=" -count=1 -vet=off -timeout=$TIMEOUT"

# With the race detector, the whole API suite needs over 20 minutes of one core, which
# other steps share.
readonly FULL_RACE_TIMEOUT=90m

# Fail instead of skipping when a server is missing.
export REDISLOCK_REQUIRE_REDIS=1 REDISLOCK_REQUIRE_POSTGRES=1

# unit_packages lists the packages that have no step of their own.
unit_packages() {
	go list ./... | grep -vxE "$LIBRARY/internal/test/(api|compat|integration)"
}

# use_race_detector instruments every package. Exempting the fake server would
# be faster, but the linker may then pick its uninstrumented copy of a generic
# type such as atomic.Pointer, which causes false reports anywhere.
use_race_detector() {
	GOFLAGS+=' -race'
}

# use_newest_go_redis switches to an upgraded copy of go.mod.
use_newest_go_redis() {
	local dir
	dir=$(mktemp -d)
	cp go.mod go.sum "$dir"
	GOFLAGS+=" -modfile=$dir/go.mod"
	retry go get "$GO_REDIS@$NEWEST_GO_REDIS"
	retry go mod tidy
}

# integration_on PACKAGE=VERSION runs the server tests on that server.
integration_on() {
	REDISLOCK_REDIS_SERVER=$(server_dir "$1")/redis-server go test ./internal/test/integration
}

# step_test requires a redis-server that does not exist, so that a test fails if
# it wants one despite -short.
step_test() {
	export REDISLOCK_REDIS_SERVER=$tmp/missing
	go test -short ./...
}

step_test32() {
	if [ "$(go env GOHOSTARCH)" != amd64 ]; then
		warn 'test32 was skipped, since it needs an amd64 host'
		return
	fi
	GOARCH=386 step_test
}

step_api() {
	REDISLOCK_LONG_TESTS=1 go test ./internal/test/api
}

step_race() {
	api_with_race -test.timeout="$TIMEOUT" -test.short
}

step_fullrace() {
	api_with_race -test.timeout="$FULL_RACE_TIMEOUT"
}

# api_with_race FLAG... splits the suite between two processes, because each has
# only one thread under -race (see internal/test/onethread).
api_with_race() {
	use_race_detector
	go test -c -o "$tmp/api.test" ./internal/test/api
	cd internal/test/api || return
	printf '%s=^Test[A-O]\n' -test.run -test.skip | xargs -n1 -P2 "$tmp/api.test" "$@"
}

step_unit() {
	use_race_detector
	unit_packages | xargs go test
}

step_integration() {
	use_race_detector
	REDISLOCK_LONG_TESTS=1 go test ./internal/test/integration
}

# step_tls selects the tests in which connections die. To run all of them over
# TLS, use: REDISLOCK_TLS=1 bash .ci/run integration
step_tls() {
	REDISLOCK_TLS=1 go test -run='Survive|Restart|Demoted|ClosedSubscription' ./internal/test/integration
}

step_servers() {
	use_newest_go_redis
	for_each "$SERVERS" integration_on
}

step_compat() {
	REDISLOCK_LONG_TESTS=1 REDISLOCK_KVROCKS=$(server_dir "$KVROCKS")/kvrocks go test ./internal/test/compat
}

step_nested() {
	REDISLOCK_LONG_TESTS=1 in_modules "$(modules | grep /)" go test -bench=. -benchtime=1x ./...
}

step_examples() {
	dirname examples/*/main.go | xargs -t -I{} timeout 300 go -C {} run .
}

step_benchmarks() {
	go test -run='^$' -bench=. -benchtime=1x ./...
}

step_fuzz() {
	in_modules "$(modules)" fuzz_module
}

# fuzz_module reads the output of -list, where each package follows its targets.
fuzz_module() {
	local targets
	targets=$(go test -list='^Fuzz' ./... | tac | awk '/^ok/ { pkg = $2 } /^Fuzz/ { print pkg ":" $1 }')
	[ -z "$targets" ] || for_each "$targets" fuzz_target
}

# fuzz_target PACKAGE:NAME prints a failing input, which go test leaves in
# testdata, so that it can be recovered from a log.
fuzz_target() {
	go test -run='^$' -fuzz="^${1#*:}\$" -fuzztime="$FUZZ_TIME" -fuzzminimizetime=100x "${1%:*}" && return
	git ls-files --others "*testdata/fuzz/${1#*:}/*" | xargs -r tail -v -n +1
	return 1
}

step_oldest() {
	export GOTOOLCHAIN=$OLDEST_GO REDISLOCK_LONG_TESTS=1
	retry go version
	unit_packages | xargs go test ./internal/test/api
}

step_newest() {
	export GOTOOLCHAIN=$NEWEST_GO
	retry go version
	use_race_detector
	use_newest_go_redis
	unit_packages | xargs go test -timeout="$FULL_RACE_TIMEOUT" ./internal/test/api ./internal/test/integration
}

step_failover() {
	use_newest_go_redis
	REDISLOCK_LONG_TESTS=1 for_each "$SERVERS $EXTRA_SERVERS" integration_on
}

step_simulation() {
	go run ./internal/test/simulation/simulate -worlds 20 -runs 4
	go run ./internal/test/simulation/simulate -worlds 100000 -time 60s
}

step_faults() {
	go run ./internal/test/simulation/simulate -faults
	go run ./internal/test/simulation/simulate -search -faults
}

step_schedules() {
	REDISLOCK_SIMULATION=1m go test -v -run='^TestSomeSchedules$' ./internal/test/simulation
}

step_search() {
	go run ./internal/test/simulation/simulate -search -jobs "$(nproc)"
}
