#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: locks keys on a memcached that contains the expired records of version 1.11.0 clients. The
# lock "job" had passed to its first waiter. Never
# edit this file or items.txt to make a change pass. MEMCACHEDLOCK_SERVERS names the sockets of three servers.
set -euo pipefail
export MEMCACHEDLOCK_SERVERS=${MEMCACHEDLOCK_SERVERS%%,*}

perl -MIO::Socket::UNIX -ne '
  BEGIN { $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS}) or die $! }
  my ($item, $value) = /^(\S+) (.*)$/;
  print $server "set $item 0 0 ", length $value, "\r\n$value\r\n";
  <$server> eq "STORED\r\n" or die "$item was not stored";
' "$(dirname "$0")/items.txt"

# New fencing tokens continue in the fencing epoch of the stored server metadata.
epoch=$(printf %016x 1798887198003448463)
token=$("$1" --request-timeout 20s run job --lease 3s --wait 1m -- printenv MEMCACHEDLOCK_TOKEN)
[[ $token == *"$epoch"-* ]] || { echo "the token $token is not from the epoch $epoch"; exit 1; }

# Copies of await_quorum.sh read these fields.
report=$("$1" --request-timeout 20s --json doctor || true)
grep -q '"uptime_s":' <<<"$report"
grep -q '"restart_guard":' <<<"$report"
report=$("$1" --servers /no/socket --json doctor || true)
grep -q '"severity": "error"' <<<"$report"
grep -q ' is unavailable: ' <<<"$report"
echo "as in 1.11.0"
