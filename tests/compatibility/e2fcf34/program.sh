#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: what cron did with the program at e2fcf34, beyond what the scripts beside
# it do. It is never edited to fit a change of the program. MEMCACHEDLOCK_SERVERS names three servers.
set -uo pipefail
run=("$1" --request-timeout 20s run)

# status N COMMAND...: it ends so.
status() {
  local wanted=$1 is=0
  shift
  "$@" || is=$?
  [ "$is" -eq "$wanted" ] || { echo "not $wanted but $is: $*"; exit 1; }
}

status 0 grep -q 'blue host' <<<"$("${run[@]}" noted --note 'blue host' -- "$1" --request-timeout 20s inspect noted)"

for lease in 1h30m 5min '1 day' 1w '90 seconds'; do
  status 3 "${run[@]}" units --lease "$lease" -c 'exit 3'
done

status 3 env MEMCACHEDLOCK_SERVERS="${MEMCACHEDLOCK_SERVERS//,/$'\n'}" "${run[@]}" lines -c 'exit 3'
status 3 env MEMCACHEDLOCK_NOTIFY=No "${run[@]}" polls -c 'exit 3'

# TLS does not apply to Unix sockets.
openssl req -x509 -newkey ed25519 -nodes -subj /CN=locks -keyout "$WORK/key" -out "$WORK/cert" 2>/dev/null
status 3 "$1" --tls --tls-name locks --tls-ca "$WORK/cert" --tls-cert "$WORK/cert" --tls-key "$WORK/key" \
  "${run[@]:1}" tls -c 'exit 3'
echo "as at e2fcf34"
