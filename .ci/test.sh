# shellcheck shell=bash
# Tests. Each run of a suite uses a different combination of Go, go-redis, the
# server and the race detector.

# The default is a number of inputs: if a time limit expires while an input is
# being minimized, go test can fail without reporting the input.
readonly FUZZ_TIME=${FUZZ_TIME:-5000x}
readonly RACE_COUNT=${RACE_COUNT:-1}
readonly SIMULATION_TIME=${SIMULATION_TIME:-60s}

# A cached result says nothing about this machine's servers, and vet has its own
# step. The timeout turns a hang into a goroutine dump.
readonly TEST_FLAGS=(-count=1 -vet=off -timeout=25m)

readonly API_SUITE=./internal/test/api

# Tests of topology changes, which go-redis versions handle differently.
readonly TOPOLOGY_TESTS='Cluster|Sentinel|Replica|Primary|Failover'

# Tests of behaviour that can differ between servers: permissions, errors,
# expiry, replication, slots and what scripts may do.
readonly SERVER_SPECIFIC_TESTS='ACL|TTLs|OutOfMemory|WrongType|Garbage|Replica|SameServer|ForgottenScripts|ServerMinHold$|DetachedLock|TakeTurns|AfterSlotMove|AtomicSlotMigration|RestartWithWaiters|FencesGrowWhatever|OtherLibraries|Check|Shared|Semaphore'

# Fail instead of skipping when a server is missing.
export REDISLOCK_REQUIRE_REDIS=1 REDISLOCK_REQUIRE_POSTGRES=1

# test_packages lists the directories of the current module that have tests.
test_packages() {
	go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}' ./... | sed "s|^$PWD|.|"
}

# packages_matching REGEXP lists the packages with a test file that matches.
packages_matching() {
	local dir
	for dir in $(test_packages); do
		if grep -qE "$1" "$dir"/*_test.go; then printf '%s\n' "$dir"; fi
	done
}

# server_packages lists the suites that run in real time, which are recognized
# by the parallelism that their TestMain sets.
server_packages() {
	packages_matching 'SetDefaultParallelism\('
}

# unit_packages lists the suites that tolerate a busy machine.
unit_packages() {
	test_packages | grep -vxF -e "$(server_packages)" -e ./internal/test/compat -e ./internal/test/docs
}

# go_test PACKAGES FLAG...
go_test() {
	local packages
	[ -n "$1" ] || fail 'found no packages to test'
	mapfile -t packages <<<"$1"
	go test "${TEST_FLAGS[@]}" ${modfile:+"-modfile=$modfile"} "${@:2}" "${packages[@]}"
}

# compile_tests PACKAGES fills the build cache. It leaves errors to go_test.
compile_tests() {
	xargs go list -e -test -export ${modfile:+"-modfile=$modfile"} <<<"$1" >/dev/null
}

# realtime_test PACKAGES FLAG... compiles first and then tests one package at a
# time, so that no compiler competes with a running test.
realtime_test() {
	compile_tests "$1"
	go_test "$1" -p=1 -parallel=6 "${@:2}"
}

# use_newest_go_redis makes go_test use an upgraded copy of go.mod.
use_newest_go_redis() {
	modfile=$(mktemp -d)/go.mod
	cp go.mod go.sum "${modfile%/*}"
	retry go get -modfile="$modfile" "$GO_REDIS@$NEWEST_GO_REDIS"
	retry go mod tidy -modfile="$modfile"
	go list -modfile="$modfile" -m "$GO_REDIS"
}

use_race_detector() {
	export GOTOOLCHAIN=$NEWEST_GO GOFLAGS="$GOFLAGS -race"
}

# compile_unit_tests compiles for test_readme, test_unit and test_race.
compile_unit_tests() {
	compile_tests "$(unit_packages)"
	use_race_detector
	use_newest_go_redis
	compile_tests "$(unit_packages | grep -vxF "$API_SUITE")"
}

# test_readme hides redis-server, because the README's command must not need it.
test_readme() {
	export GOFLAGS="$GOFLAGS ${TEST_FLAGS[*]}" REDISLOCK_REDIS_SERVER=$tmp/missing
	unset REDISLOCK_REQUIRE_REDIS
	go test . ./internal/test/api
}

test_unit() {
	REDISLOCK_LONG_TESTS=1 go_test "$(unit_packages | grep -vxF -e . -e "$API_SUITE")"
}

test_oldest() {
	export GOTOOLCHAIN=$OLDEST_GO REDISLOCK_LONG_TESTS=1
	retry go version
	go_test "$(unit_packages)"
}

test_race() {
	race_test "$(unit_packages | grep -vxF "$API_SUITE")"
}

test_race_api() {
	race_test "$API_SUITE"
}

# race_test PACKAGES runs the tests with the race detector. It skips the model
# checker, which uses one goroutine and would take five times as long.
race_test() {
	use_race_detector
	use_newest_go_redis
	go_test "$1" -count="$RACE_COUNT" -skip='^TestModel'
}

test_servers_long() {
	use_newest_go_redis
	REDISLOCK_LONG_TESTS=1 realtime_test "$(server_packages)"
}

test_failover() {
	check_selection "$TOPOLOGY_TESTS"
	REDISLOCK_LONG_TESTS=1 realtime_test ./internal/test/integration -run="$TOPOLOGY_TESTS"
}

test_failover_newest() {
	for_each "$NEWEST_SERVERS" test_failover_on
}

test_failover_on() {
	use_server "$1"
	test_failover
}

# test_servers_race runs fewer tests at once, since each needs more CPU time.
test_servers_race() {
	use_race_detector
	realtime_test "$(server_packages)" -count="$RACE_COUNT" -parallel=3
}

test_other_servers() {
	check_selection "$SERVER_SPECIFIC_TESTS"
	for_each "$SERVERS" test_on_server
}

# use_server PACKAGE=VERSION makes the tests start that server.
use_server() {
	local dir
	dir=$(server_dir "$1")
	export REDISLOCK_REDIS_SERVER=$dir/redis-server
}

test_on_server() {
	use_server "$1"
	realtime_test ./internal/test/integration -run="$SERVER_SPECIFIC_TESTS" -parallel=12
}

# check_selection PATTERN warns about each alternative that matches no integration
# test, so that a rename cannot silently shrink a selection.
check_selection() {
	local names word
	names=$(grep -hoE '^func Test\w+' internal/test/integration/*_test.go)
	for word in ${1//|/ }; do
		grep -qE "$word" <<<"$names" || warn "no integration test matches $word"
	done
}

test_compat() {
	local dir
	dir=$(server_dir "$KVROCKS")
	REDISLOCK_KVROCKS=$dir/kvrocks realtime_test ./internal/test/compat
}

test_docs() {
	realtime_test ./internal/test/docs
}

test_nested() {
	in_modules "$(nested_modules)" test_module
}

test_module() {
	REDISLOCK_LONG_TESTS=1 realtime_test ./... -bench=. -benchtime=1x
}

run_benchmarks() {
	realtime_test "$(packages_matching '^func Benchmark')" -run='^$' -bench=. -benchtime=1x
}

run_examples() {
	for_each "$(grep -rl --include='*.go' '^func main()' examples | xargs dirname | sort -u)" run_example
}

run_example() {
	timeout 120 go -C "$1" run .
}

# simulate prints the command that reproduces a failure, if it finds one.
simulate() {
	go run ./internal/test/simulation/simulate -worlds 100000 -time "$SIMULATION_TIME" -jobs 1
}

find_faults() {
	go run ./internal/test/simulation/simulate -faults -jobs 1
}

test_crowd() {
	go test "${TEST_FLAGS[@]}" -run='^TestCostOf' "$API_SUITE" -args -crowd=500
}

# fuzz runs in a copy of the tree, since failing inputs are written to testdata.
fuzz() {
	copy_tree "$tmp/fuzz"
	in_modules "$(modules)" fuzz_module
}

fuzz_module() {
	local packages
	packages=$(packages_matching '^func Fuzz')
	[ -z "$packages" ] || for_each "$packages" fuzz_package
}

# fuzz_package instruments only the current module. `go test -fuzz` would also
# recompile every dependency.
fuzz_package() {
	go test -vet=off -c -gcflags="$(go list -m)/...=-d=libfuzzer" -o "$tmp/fuzz.test" "$1"
	cd "$tmp/fuzz/$module/$1"
	for_each "$("$tmp/fuzz.test" -test.list='^Fuzz')" fuzz_target
}

fuzz_target() {
	"$tmp/fuzz.test" -test.run='^$' -test.fuzz="^$1\$" -test.fuzztime="$FUZZ_TIME" \
		-test.parallel=2 -test.fuzzminimizetime=100x -test.fuzzcachedir="$tmp/fuzz.cache" && return
	find "testdata/fuzz/$1" -type f -newer "$tmp/fuzz.test" -printf '\n%p\n' -exec cat {} \;
	fail 'to reproduce, save the input above under the same path in its package'
}
