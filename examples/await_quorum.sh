#!/bin/sh
# await_quorum.sh [DNS_SECONDS [OPTION...]]: waits until majority locks can tolerate the loss of any one server in
# MEMCACHEDLOCK_SERVERS. DNS_SECONDS is how long clients may cache a server's old address (default: 30). Needs jq.
# Each OPTION, such as --prefix=shop:, is passed to memcachedlock.
# The script exits with status 2 on a configuration error, and otherwise never gives up.
# It waits indefinitely while a server's TLS handshakes time out, as they can on an overloaded host.
# It tolerates a single failed check, so it can approve a server that freezes repeatedly for a
# second or two.
set -eu
dns_seconds=${1:-30}
case $dns_seconds in *[!0-9]* | 0?*) echo "usage: $0 [DNS_SECONDS [OPTION...]]" >&2 && exit 2 ;; esac
[ $# = 0 ] || shift
command -v jq >/dev/null || { echo "$0: jq is not installed; install it and run this script again" >&2 && exit 2; }
if ! memcachedlock "$@" doctor --json | jq -ne 'input | length >= 3' >/dev/null; then
  echo "$0: cannot find the three servers that majority locks need" >&2 && exit 2
fi

# Other clients may still have the old address, and their restart guards can end up to 5 s later.
settle_seconds=$((dns_seconds + 5))
began=$(date +%s)
say() { echo "after $(($(date +%s) - began)) s: $1" >&2; }

# is_ready [OPTION...]: acquires a lock, which starts the restart guard of any new server, and checks the servers.
is_ready() {
  status=0
  output=$(memcachedlock "$@" run await-quorum --majority --lease 5s --wait 5s -- sleep 1 2>&1) || status=$?
  case $status in 64 | 76) say "cannot continue: $output" && exit 2 ;; esac
  check_servers 0 "$@" || return 1
  [ $status = 0 ] || { say "waiting for a quorum: ${output:-the lock is busy}" && return 1; }
}

# A check opens many connections, so a single lost packet can fail it and must not restart the wait.
are_servers_ready() { check_servers "$@" || { say "repeating the check" && check_servers "$@"; }; }

# check_servers MIN_UPTIME [OPTION...]: checks that every server can grant locks, and otherwise says why not.
check_servers() {
  min_uptime=$1
  shift
  # `doctor` can exit with status 0 during the restart guard of majority locks, so its JSON decides.
  report=$(memcachedlock "$@" doctor --json) || true
  errors='.findings[] | select(.severity == "error").text'
  fatal=$(printf %s "$report" |
    jq -nr "input[] | .server + \": \" + ($errors | select(contains(\" is unavailable: \") | not))") || return 1
  [ -z "$fatal" ] || { say "cannot continue because of $fatal" && exit 2; }

  pending=$(printf %s "$report" | jq -nr "input[] | ($errors) //
    .server + \": \" + (.restart_guard // (select(.uptime_s < $min_uptime) | \"it was restarted again\"))") || return 1
  [ -z "$pending" ] || { say "waiting for $pending" && return 1; }
}

while :; do
  until is_ready "$@"; do sleep 5; done
  say "waiting $settle_seconds s for other clients to reach all servers"
  # A freeze of a few seconds is ignored unless it fails two checks in a row.
  settled_at=$(($(date +%s) + settle_seconds))
  while sleep 1 && [ "$(date +%s)" -le $settled_at ]; do are_servers_ready 0 "$@" || continue 2; done
  if are_servers_ready $settle_seconds "$@"; then break; fi
done
say "any one server may be stopped"
