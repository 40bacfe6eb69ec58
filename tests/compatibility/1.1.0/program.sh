#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: what cron did with the program of version 1.1.0, beyond what the scripts beside
# it do. It is never edited to fit a change of the program. MEMCACHEDLOCK_SERVERS names three servers.
set -uo pipefail
program=("$1" --request-timeout 20s)

# status N COMMAND...: it ends so.
status() {
  local wanted=$1 is=0
  shift
  "$@" || is=$?
  [ "$is" -eq "$wanted" ] || { echo "not $wanted but $is: $*"; exit 1; }
}

status 3 "${program[@]}" run daemon --kill-mode mixed -c 'exit 3'
status 143 "${program[@]}" run daemon --kill-mode control-group -c 'kill $$'

nightly=("${program[@]}" run nightly --no-wait --lease 30s --at-least 23h -- true)
status 0 "${nightly[@]}"
status 1 "${nightly[@]}"
status 0 grep -Eq '"lease_left_ms": ?82[0-9]{6}' <<<"$("${program[@]}" --json inspect nightly)"

status 0 grep -q '"restart_guard":' <<<"$("${program[@]}" --json doctor --fail-on-expiry)"
echo "as in 1.1.0"
