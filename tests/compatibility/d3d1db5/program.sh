#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: what cron did with the program at d3d1db5, beyond what the scripts beside
# it do. It is never edited to fit a change of the program. MEMCACHEDLOCK_SERVERS names three servers.
# shellcheck disable=SC2016  # for the shell under the lock
set -uo pipefail
run=("$1" --request-timeout 20s run)

# status N COMMAND...: it ends so.
status() {
  local wanted=$1 is=0
  shift
  "$@" || is=$?
  [ "$is" -eq "$wanted" ] || { echo "not $wanted but $is: $*"; exit 1; }
}

# The options of flock(1).
status 3 "${run[@]}" flock -x -c 'exit 3'
status 3 "${run[@]}" flock -e --lease 1m --command 'exit 3'
status 1 "${run[@]}" flock --exclusive -- "${run[@]}" flock --nonblock -- true
status 1 "${run[@]}" flock --shared -- "${run[@]}" flock --nb -- true
status 64 "${run[@]}" flock --shared --exclusive -- true

status 0 "${run[@]}" nested -c 'test -n "$MEMCACHEDLOCK_HOLDERS"'
status 64 "${run[@]}" nested -- "${run[@]}" nested -- true

status 75 "${run[@]}" hangs --lease 500ms --max-hold 700ms -- sleep 20
status 64 "${run[@]}" hangs --lease 2s --max-hold 1s -- true

status 3 "${run[@]}" job --at-least 1m -c 'exit 3'
status 3 "${run[@]}" job --wait 20s --at-least 1m --even-if-failed -c 'exit 3'
status 1 "${run[@]}" job --no-wait -- true

# New servers grant no majority for 30 s, so the command may be left out.
status 0 "${run[@]}" major --majority --no-wait -E 0 -c 'set -- $MEMCACHEDLOCK_TOKENS; test $# = 3'
status 64 "${run[@]}" major --majority --slots 2 -- true
echo "as at d3d1db5"
