#!/usr/bin/env bash
# run.sh CALLS: fails if a call on a free key costs more packets, system calls or instructions than it may.
# The last two are those of the calling thread, so they hardly depend on the machine's load.
set -euo pipefail
calls=$1 count=2000 status=0
export MEMCACHEDLOCK_BEST_EFFORT=off
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# check NAME TOTAL MOST: MOST is for one call.
check() {
  awk -v name="$1" -v each="$(($2 * 100 / count))" -v most="$3" \
    'BEGIN { printf "%s: %.2f of at most %s\n", name, each / 100, most; exit each <= 0 || each > most * 100 }' || status=1
}

packets() { "$calls" "$1" $count; }

# An answer that is not there yet costs a poll() and a second recv().
system_calls() {
  strace -o "$work/trace" -e 'trace=!futex,clock_gettime' "$calls" "$1" $count >/dev/null
  awk '/^getsockopt\(63,/ { on = !on; next } on && !/^getsockopt/ { sum += /^poll/ ? -1 : 1 } END { print sum }' "$work/trace"
}

# Counts how often a receive follows a send, until the program reports that it holds the lock.
first_round_trips() {
  strace -o "$work/trace" -e trace=network,write "$calls" first >/dev/null
  awk '/^write\(1,/ { print trips; exit } /^send/ { sent = 1 } /^recv/ { trips += sent; sent = 0 }' "$work/trace"
}

instructions() {
  valgrind --quiet --tool=callgrind --toggle-collect='measured*' --callgrind-out-file="$work/counts" \
    "$calls" "$1" $count >/dev/null
  sed -n 's/^totals: //p' "$work/counts"
}

check "packets of with_lock" "$(packets with_lock)" 2.2
check "packets of with_zlock" "$(packets with_zlock)" 2.9  # with its checks, which slow calls share less
check "packets of a set of 8 keys" "$(packets set)" 4  # with its checks
check "system calls of with_lock" "$(system_calls with_lock)" 12.5
check "system calls of with_zlock" "$(system_calls with_zlock)" 12.5
check "instructions of with_lock without renewal" "$(instructions fixed)" 45000
check "instructions of with_lock" "$(instructions with_lock)" 47000
check "instructions of with_zlock" "$(instructions with_zlock)" 50000
check "instructions of with_zlock at its defaults" "$(instructions soft)" 52000
check "packets of with_lock at a server without -F" "$(packets stock)" 2.2
check "instructions of with_lock at a server without -F" "$(instructions stock)" 72000
check "instructions for the log of 16 writers" "$(instructions log)" 50000
count=20 check "instructions for the log of 500 slots" "$(count=20 instructions slots)" 3600000

# The cost of a key must not grow with the size of its set, except that unlock() of more than 256 keys also reads each record.
declare -A most_instructions=([100]=43000 [1000]=51000)
for keys in 100 1000; do
  sets=$((count / keys))
  check "system calls per key of a set of $keys" "$(count=$sets system_calls $keys)" 3.2
  check "instructions per key of a set of $keys" "$(count=$sets instructions $keys)" "${most_instructions[$keys]}"
done

# Best-effort mode may cost no more than the default mode. Packets depend on the load, so they have the same limits.
best_effort() { MEMCACHEDLOCK_BEST_EFFORT=on "$@"; }
check "packets of with_lock in best-effort mode" "$(best_effort packets with_lock)" 2.2
check "packets of with_zlock in best-effort mode" "$(best_effort packets with_zlock)" 2.9
for call in with_lock with_zlock; do
  check "instructions of $call in best-effort mode" "$(best_effort instructions $call)" $(($(instructions $call) / count))
done
count=1 check "round trips of the first lock in best-effort mode" "$(best_effort first_round_trips)" 1
exit $status
