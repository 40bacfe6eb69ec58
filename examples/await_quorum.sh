#!/bin/sh
# await_quorum.sh [DNS_SECONDS]: waits until majority locks can tolerate the loss of any one server in
# MEMCACHEDLOCK_SERVERS. DNS_SECONDS is how long clients may cache a server's old address (default: 30). Needs jq.
set -eu
dns_seconds=${1:-30}
case $dns_seconds in *[!0-9]* | 0?*) echo "usage: $0 [DNS_SECONDS]" >&2 && exit 2 ;; esac
memcachedlock --version >/dev/null
jq --version >/dev/null

# The lock starts the restart guard of a server that no client has reached yet. `doctor` can exit with status 0 during
# a guard, so its JSON decides. Add --prefix to both commands if your clients use one.
until memcachedlock run await-quorum --majority --lease 5s --wait 1m -- sleep 1 &&
  memcachedlock doctor --json | jq -ne 'input | all(.reachable and .restart_guard == null)' >/dev/null; do
  sleep 1
done

# Other clients may still have the old address, and their guards can end up to 5 s later.
sleep $((dns_seconds + 5))
