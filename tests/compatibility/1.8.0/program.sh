#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: locks keys on a memcached that contains the expired records of version 1.8.0 clients in
# best-effort mode. The key "done" was kept for its minimum lock time, and "held" had a holder and a waiter. Never edit this
# file or items.txt to make a change pass. MEMCACHEDLOCK_SERVERS names the sockets of three servers.
set -euo pipefail
export MEMCACHEDLOCK_SERVERS=${MEMCACHEDLOCK_SERVERS%%,*}

perl -MIO::Socket::UNIX -ne '
  BEGIN { $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS}) or die $! }
  my ($item, $value) = /^(\S+) (.*)$/;
  print $server "set $item 0 0 ", length $value, "\r\n$value\r\n";
  <$server> eq "STORED\r\n" or die "$item was not stored";
' "$(dirname "$0")/items.txt"

"$1" --request-timeout 20s --best-effort run held --wait 1m -- sh -c '! printenv MEMCACHEDLOCK_TOKEN'
MEMCACHEDLOCK_BEST_EFFORT=on "$1" --request-timeout 20s --best-effort=off run "done" --wait 1m -- printenv MEMCACHEDLOCK_TOKEN
echo "as in 1.8.0"
