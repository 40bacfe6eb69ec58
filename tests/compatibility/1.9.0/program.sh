#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: locks keys on a memcached that contains the expired records of version 1.9.0 clients. The second
# holder of "passed" confirmed before the first one's release arrived, and "slots" was a full semaphore with a waiter. Never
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
epoch=$(printf %016x 1798814664004577156)
for key in passed slots; do
  token=$("$1" --request-timeout 20s run $key --wait 1m -- printenv MEMCACHEDLOCK_TOKEN)
  [[ $token == "$epoch"-* ]] || { echo "$key has the token $token, which is not from the epoch $epoch"; exit 1; }
done

MEMCACHEDLOCK_TLS=on "$1" --request-timeout 20s --tls=off run slots --slots 2 --wait 1m -- true
grep -q '"notes":' <<<"$("$1" --request-timeout 20s --json doctor)"
echo "as in 1.9.0"
