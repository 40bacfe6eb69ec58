#!/bin/sh
# await_quorum.sh [DNS_SECONDS [OPTION...]]: waits until majority locks can tolerate the loss of any one server in
# MEMCACHEDLOCK_SERVERS. DNS_SECONDS is how long clients may cache a server's old address (default: 30). Needs jq.
# Each OPTION, such as --prefix=shop:, is passed to memcachedlock.
set -eu
dns_seconds=${1:-30}
case $dns_seconds in *[!0-9]* | 0?*) echo "usage: $0 [DNS_SECONDS [OPTION...]]" >&2 && exit 2 ;; esac
[ $# = 0 ] || shift
if ! memcachedlock "$@" doctor --json | jq -ne 'input | length >= 3' >/dev/null; then
  echo "$0: cannot find the three servers that majority locks need" >&2 && exit 2
fi

# The lock starts the restart guard of a server that no client has reached yet. `doctor` can exit with status 0 during
# a guard, so its JSON decides.
select_pending='input | map(select(.reachable and .restart_guard == null | not).server) | join(", ")'
until memcachedlock "$@" run await-quorum --majority --lease 5s --wait 1m -- sleep 1 &&
  pending=$(memcachedlock "$@" doctor --json | jq -nr "$select_pending") && [ -z "$pending" ]; do
  echo "waiting for ${pending:-a quorum}" >&2
  sleep 2
done

# Other clients may still have the old address, and their guards can end up to 5 s later.
sleep $((dns_seconds + 5))
