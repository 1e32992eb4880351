# shellcheck shell=bash
# Schedules the steps of .ci/run and reports their results.

all_steps=() default_steps=()
declare -A phase_of function_of title_of

# step PHASE NAME FUNCTION TITLE declares a step.
step() {
	extra_step "$@"
	default_steps+=("$2")
}

# extra_step is like step, but the step is left out of the default run.
extra_step() {
	all_steps+=("$2")
	phase_of[$2]=$1 function_of[$2]=$3 title_of[$2]=$4
}

# run_steps [all | NAME...] runs the selected steps.
run_steps() {
	trap clean_up EXIT
	select_steps "$@"
	mkdir "$tmp/steps"
	checkout_state >"$tmp/checkout"
	chmod 711 "$tmp" # PostgreSQL refuses to run as root
	export TMPDIR=$tmp
	export GOGC=400 # compilers and linters are faster with a larger heap

	run_phase setup
	spawn when_idle run_phase compute
	spawn when_idle run_phase compute
	spawn run_phase realtime
	wait "$!" || true # if the job dies, summarize reports its unfinished steps
	spawn run_phase unit
	spawn run_phase unit
	wait
	run_phase final
	summarize
}

# spawn COMMAND... starts a job in its own process group, which clean_up can
# signal.
spawn() {
	set -m
	"$@" &
	set +m
}

select_steps() {
	local name known kind
	[ $# -gt 0 ] || set -- "${default_steps[@]}"
	[ "$*" != all ] || set -- "${all_steps[@]}"
	for name; do
		[ -z "${phase_of[$name]:-}" ] || continue
		for known in "${all_steps[@]}"; do
			[[ " ${default_steps[*]} " = *" $known "* ]] && kind=default || kind=extra
			printf '%-16s %-8s %s\n' "$known" "$kind" "${title_of[$known]}"
		done
		[ "$name" = help ] || fail "unknown step: $name"
		exit 0
	done
	selected=("$@")
}

# when_idle COMMAND... runs the command under SCHED_IDLE if any tests are
# selected. That policy yields the CPU immediately; the fallback, nice, does so
# only after several milliseconds.
when_idle() {
	local name pid=$BASHPID
	for name in "${selected[@]}"; do
		[[ ${phase_of[$name]} = realtime || ${phase_of[$name]} = unit ]] || continue
		chrt --idle --pid 0 "$pid" 2>/dev/null || renice -n 19 -p "$pid" >/dev/null
		break
	done
	"$@"
}

# run_phase PHASE runs the selected steps of a phase. Several jobs can share a
# phase, since each claims a step by creating its directory.
run_phase() {
	local name
	for name in "${selected[@]}"; do
		if [ "${phase_of[$name]}" = "$1" ] && mkdir "$tmp/steps/$name" 2>/dev/null; then
			run_step "$name"
		fi
	done
}

# run_step NAME buffers the step's output so that steps do not interleave.
run_step() {
	local dir=$tmp/steps/$1 status result=ok TIMEFORMAT='%0R %0U %0S'
	printf '[%4d s] started %s\n' "$SECONDS" "$1" | flock "$tmp/steps" cat
	{ time capture "${function_of[$1]}" </dev/null >"$dir/log" 2>&1; } 2>"$dir/time"
	[ "$status" -eq 0 ] || result=FAILED
	printf '%s %s\n' "$result" "$(<"$dir/time")" >"$dir/result"
	printf '\n=== [%4d s] %s %s: %s\n' "$SECONDS" "$result" "$1" "${title_of[$1]}" |
		flock "$tmp/steps" cat - "$dir/log"
}

summarize() {
	local name result wall user system failed=()
	printf '\n%-16s %-10s %7s %7s\n' step result wall CPU
	for name in "${selected[@]}"; do
		result=UNFINISHED wall=0 user=0 system=0
		[ ! -f "$tmp/steps/$name/result" ] || read -r result wall user system <"$tmp/steps/$name/result"
		printf '%-16s %-10s %5d s %5d s\n' "$name" "$result" "$wall" $((user + system))
		[ "$result" = ok ] || failed+=("$name")
	done
	printf '%-27s %5d s\n\n' total "$SECONDS"
	[ ! -f "$tmp/warnings" ] || sort -u "$tmp/warnings"
	for name in "${failed[@]}"; do
		printf 'Failures in %s:\n' "$name"
		grep -aE -m 40 '^ *--- FAIL|^FAIL.|^panic:|DATA RACE' "$tmp/steps/$name/log" ||
			tail "$tmp/steps/$name/log" || true
	done
	[ "${#failed[@]}" -eq 0 ] || printf '\nTo repeat: bash .ci/run %s\n' "${failed[*]}"
	printf 'steps: %d passed, %d failed\n' $((${#selected[@]} - ${#failed[@]})) "${#failed[@]}"
	[ "${#failed[@]}" -eq 0 ]
}

clean_up() {
	local job
	for job in $(jobs -pr); do
		kill -- "-$job" 2>/dev/null || true
	done
	wait
	leftover_processes | xargs -r kill -9 || true
	rm -rf "$tmp"
}

# leftover_processes lists the processes whose working directory is under $tmp.
# That matches only what this run started, and works for redis-server, which
# rewrites its command line.
leftover_processes() {
	find /proc/[0-9]*/cwd -maxdepth 0 -lname "$tmp/*" 2>/dev/null | cut -d/ -f3 || true
}

checkout_state() {
	git status --porcelain --untracked-files=all
	git diff
}

check_leftovers() {
	local pids
	checkout_state | diff "$tmp/checkout" - || fail 'the run modified the checkout'
	for _ in 1 2 3 4 5; do
		pids=$(leftover_processes | paste -sd,)
		[ -n "$pids" ] || return 0
		sleep 1
	done
	fail "tests left processes running: $(ps -o pid=,args= -p "$pids")"
}
