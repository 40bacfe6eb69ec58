#!/usr/bin/env bash
# run.sh CALLS: fails if a call on a free key costs more packets, system calls or instructions than it may.
# The last two are those of the calling thread, so they hardly depend on the machine's load.
set -euo pipefail
calls=$1 count=2000 status=0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# check NAME TOTAL MOST: MOST is for one call.
check() {
  awk -v name="$1" -v each="$(($2 * 100 / count))" -v most="$3" \
    'BEGIN { printf "%s: %.2f of at most %s\n", name, each / 100, most; exit each <= 0 || each > most * 100 }' || status=1
}

# An answer that is not there yet costs a poll() and a second recv().
system_calls() {
  strace -o "$work/trace" -e 'trace=!futex,clock_gettime' "$calls" "$1" $count >/dev/null
  awk '/^getsockopt\(63,/ { on = !on; next } on && !/^getsockopt/ { sum += /^poll/ ? -1 : 1 } END { print sum }' "$work/trace"
}

instructions() {
  valgrind --quiet --tool=callgrind --toggle-collect='measured*' --callgrind-out-file="$work/counts" \
    "$calls" "$1" $count >/dev/null
  sed -n 's/^totals: //p' "$work/counts"
}

check "packets of with_lock" "$("$calls" with_lock $count)" 2.2
check "packets of with_zlock" "$("$calls" with_zlock $count)" 2.9  # with its checks, which slow calls share less
check "system calls of with_lock" "$(system_calls with_lock)" 12.5
check "system calls of with_zlock" "$(system_calls with_zlock)" 12.5
check "instructions of with_lock" "$(instructions with_lock)" 44000
check "instructions of with_zlock" "$(instructions with_zlock)" 50000
check "instructions of with_zlock at its defaults" "$(instructions soft)" 52000
check "instructions for the log of 16 writers" "$(instructions log)" 50000
exit $status
