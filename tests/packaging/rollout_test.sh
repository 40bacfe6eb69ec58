#!/usr/bin/env bash
# rollout_test.sh SCRIPT PROGRAM: follows high-availability.md through a restart and the replacement of a dead server, with
# SCRIPT as await_quorum.sh and PROGRAM as memcachedlock. Runs under with_three_servers.sh.
set -euo pipefail
PATH=$(dirname "$2"):$PATH
read -r a b c <<<"$SERVER_PIDS"
trap 'kill $(jobs -rp) 2>/dev/null || true' EXIT
start() { memcached -M -F -u root -U 0 -p 0 -s "$WORK/$1.sock" "${@:2}" & }
lock() { memcachedlock --request-timeout 20s run job --majority --lease 5s "$@" -- true; }

memcachedlock --request-timeout 20s run first --lease 5s --wait 1m -- true
if "$1" 0 --servers "$WORK/a.sock,$WORK/b.sock"; then exit 1; fi
start d
start no_cas -C
stops() { "$1" 0 "${@:2}" && return 1 || [ $? = 2 ]; }
stops "$1" --servers "$WORK/a.sock,$WORK/b.sock,$WORK/d.sock"
stops "$1" --servers "$WORK/a.sock,$WORK/b.sock,$WORK/no_cas.sock" --prefix=other:

# A freeze must be noticed even if it ends before the wait for other clients does.
await_log() { until tail -1 "$WORK/log" | grep -q "$1"; do kill -0 "$waiting" && sleep 0.1 || exit 1; done; }
"$1" 100000 2>"$WORK/log" &
waiting=$!
await_log 'for other clients'
kill -STOP "$c"
until [ "$(grep -c 'c.sock is unavailable' "$WORK/log")" -ge 2 ]; do kill -0 $waiting && sleep 0.1 || exit 1; done
kill -CONT "$c"
await_log 'for other clients'
kill $waiting

# A check that fails once must not restart the wait. This wrapper fails every third one.
mkdir "$WORK/bin"
cat >"$WORK/bin/memcachedlock" <<END
#!/bin/sh
if [ "\$1" = doctor ] && echo >>"$WORK/checks" && [ \$((\$(wc -l <"$WORK/checks") % 3)) = 0 ]; then exit 69; fi
exec "$2" --request-timeout 20s "\$@"
END
chmod +x "$WORK/bin/memcachedlock"
PATH=$WORK/bin:$PATH timeout 60 "$1" 0
grep -q 'jq is not installed' <<<"$(PATH=$WORK/bin "$1" 2>&1)"

kill -KILL "$a"
MEMCACHEDLOCK_RESTART_WINDOW=20s "$1" 0 2>"$WORK/log" &
waiting=$!
# A script that ignored this server would now finish before its guard does.
sleep 15
start a
wait $waiting
grep -q 'waiting for .*a.sock is unavailable: the restart guard' "$WORK/log"
grep -q 'waiting for .*a.sock: .* more' "$WORK/log"
kill -KILL "$b"
lock --no-wait
grep -q 'b.sock cannot survive' <<<"$(memcachedlock run job --majority --lease 5s -- sleep 12 2>&1)"

grep -q 'majority locks need three servers' <<<"$(memcachedlock doctor 2>&1)"
new_list=$WORK/a.sock,$WORK/c.sock,$WORK/d.sock
memcachedlock servers move --to "$new_list" --gone "$WORK/b.sock" --begin --yes
suggestion=$(sed -n 's/.*complete the change with //p' <<<"$(memcachedlock servers show)")
eval "$suggestion --yes"
MEMCACHEDLOCK_SERVERS=$new_list lock --wait 1m
