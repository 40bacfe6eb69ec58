#!/usr/bin/env bash
# with_three_servers.sh COMMAND...: runs the command with three private memcached servers. Their
# sockets are in MEMCACHEDLOCK_SERVERS, and their process ids in SERVER_PIDS. WORK is a directory
# for the command. All are gone afterwards.
set -euo pipefail
WORK=$(mktemp -d)
pids=()
trap 'exec 2>/dev/null; kill -KILL $(jobs -rp) || true; wait; rm -rf "$WORK"' EXIT
for name in a b c; do
  memcached -M -u root -U 0 -p 0 -s "$WORK/$name.sock" &
  pids+=($!)
done
for _ in $(seq 1000); do
  [ -S "$WORK/a.sock" ] && [ -S "$WORK/b.sock" ] && [ -S "$WORK/c.sock" ] && break
  sleep 0.01
done
export WORK SERVER_PIDS="${pids[*]}" MEMCACHEDLOCK_SERVERS="$WORK/a.sock,$WORK/b.sock,$WORK/c.sock"
export MEMCACHEDLOCK_RESTART_WINDOW=1500ms
"$@"
