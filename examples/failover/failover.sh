#!/bin/sh
# Fails a primary over under Sentinel without losing writes.
#
#   sh failover.sh primary redis://sentinel1:26379 redis://sentinel2:26379 ...
#
# Name all sentinels, with their credentials in the URLs. Put the credentials of
# the servers into on_old, and TLS flags into cli. The script needs Redis 6.2 and
# the timeout command. It exits with 0 only if the failover is complete.
#
# It changes nothing if an argument is wrong, a sentinel is silent or a replica
# lags. SENTINEL RESET on each sentinel forgets a replica that is gone for good.
# It also refuses a down-after-milliseconds below 5000, since the sentinels get
# no replies from a paused primary and would take it for dead.
#
# If a step fails, or a signal arrives before the failover starts, it resumes
# writes. After that it ignores signals. If it is killed, writes resume within
# 10 s, but the sentinels may fail over by themselves meanwhile and lose some.
# Writes can also be lost if the first sentinel freezes during the pause, since
# it goes on with the failover when it recovers.
set +e -u # it reports each failure itself
[ $# -ge 2 ] || { echo "usage: $0 NAME redis://SENTINEL:PORT..." >&2; exit 2; }
name=$1
shift

# Under BusyBox, redis-cli inherits the ignored TERM, and would outlast its limit.
cli() { timeout -s KILL 2 redis-cli "$@"; }
on_old() { cli -h "${old% *}" -p "${old#* }" "$@"; }
fail() { echo "$*" >&2; exit 1; }
ok() { reply=$("$@"); [ "$reply" = OK ] || { echo "${reply:-No reply.}" >&2; false; }; }
field() { echo "$state" | sed -n "/^$1\$/{n;p;}"; }

# await SECONDS COMMAND... repeats the command until it succeeds.
await() {
	end=$(($(date +%s) + $1))
	shift
	until "$@"; do
		[ "$(date +%s)" -lt "$end" ] || return 1
		sleep 0.1
	done
}

# catch_up SECONDS waits until every replica has the primary's writes so far.
catch_up() { offset=$(on_old ROLE | sed -n 2p); [ -n "$offset" ] && await "$1" caught_up; }
caught_up() {
	on_old ROLE | awk -v offset="$offset" -v want="$replicas" \
		'NR > 2 && NR % 3 == 2 && $0 >= offset {n++} END {exit n < want}'
}

# switched SENTINEL sets new, and succeeds if that is another primary.
switched() {
	new=$(cli -u "$1" SENTINEL GET-MASTER-ADDR-BY-NAME "$name" | paste -sd ' ' -)
	case $new in "$old") false ;; *' '[0-9]*[0-9]) ;; *) false ;; esac
}

# The pause is short and gets renewed, so it ends even if the script is killed.
pause() { ok on_old CLIENT PAUSE 10000 WRITE; }
promoted() { pause || fail 'Cannot keep writes paused. The failover may lose some.'; switched "$1"; }
resume() {
	trap '' HUP INT QUIT TERM
	ok on_old CLIENT UNPAUSE || fail 'Cannot resume writes. A pause ends by itself within 10 s.'
	echo 'Resumed writes.'
}

# Check the sentinels and the replicas.
refuse() { fail "$* Nothing was changed."; }
trap 'refuse Interrupted.' HUP INT QUIT TERM
old='' replicas=0
for url; do
	sentinel="Sentinel ${url##*@}"
	state=$(cli -u "$url" SENTINEL MASTER "$name")
	[ -n "$(field ip)" ] || refuse "$sentinel does not report the primary: ${state:-no reply}."
	[ "$(field flags)" = master ] || refuse "$sentinel has the flags $(field flags) for the primary; wait until only master is left."
	[ "$(field down-after-milliseconds)" -ge 5000 ] || refuse "$sentinel needs down-after-milliseconds 5000 or more."
	address="$(field ip) $(field port)"
	[ "$address" = "${old:=$address}" ] || refuse "$sentinel names another primary, $address."
	[ "$(field num-slaves)" -le "$replicas" ] || replicas=$(field num-slaves)
done
[ "$replicas" -gt 0 ] || refuse 'The primary has no replica.'
role=$(on_old ROLE | sed -n 1p)
[ "$role" = master ] || refuse "The server at $old does not answer as a primary: ${role:-no reply}."
on_old PUBLISH failover check >/dev/null # a frozen replica cannot acknowledge this
catch_up 5 || refuse "Of $replicas replicas, one is missing or behind; see INFO replication on $old."

# Pause writes, and let the replicas catch up.
trap '' PIPE TSTP
trap 'fail Interrupted. No failover was started.' HUP INT QUIT TERM
trap resume EXIT
pause || fail 'Cannot pause writes. No failover was started.'
echo "Paused writes on $old."
catch_up 3 || fail 'A replica did not catch up. No failover was started.'

# A failover cannot be called off, and writes to the old primary would be lost.
trap '' HUP INT QUIT TERM
ok cli -u "$1" SENTINEL FAILOVER "$name" || fail 'The sentinel did not confirm the failover. If it gave no reply, it may start one later, which would lose writes.'
echo 'Started the failover. Signals are ignored until it ends.'
await 15 promoted "$1" || fail 'No replica was promoted in time. If one still is, writes may be lost.'
primary=$new

# Demote the old primary before its writes resume, and move its clients.
ok on_old REPLICAOF "${new% *}" "${new#* }" || fail "Cannot demote $old. Writes to it will be lost."
ok on_old CONFIG REWRITE || echo 'The old primary has not saved its new role.' >&2
for url; do
	await 5 switched "$url" || echo "Sentinel ${url##*@} does not name the new primary yet." >&2
done
on_old CLIENT KILL TYPE normal >/dev/null
on_old CLIENT KILL TYPE pubsub >/dev/null
echo "The primary is $primary, and $old is its replica."
