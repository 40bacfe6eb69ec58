#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: locks keys on a memcached that contains the items of a version 1.6.0 client, which was killed
# during the restart guard after a flush. It had reclaimed the key "restored", and was waiting for an RLock inside a
# with_zlock call on the key "outer". Never edit this file or items.txt to make a change pass. MEMCACHEDLOCK_SERVERS names
# the sockets of three servers.
set -euo pipefail
export MEMCACHEDLOCK_SERVERS=${MEMCACHEDLOCK_SERVERS%%,*}

perl -MIO::Socket::UNIX -ne '
  BEGIN { $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS}) or die $! }
  my ($item, $value) = /^(\S+) (.*)$/;
  print $server "set $item 0 0 ", length $value, "\r\n$value\r\n";
  <$server> eq "STORED\r\n" or die "$item was not stored";
' "$(dirname "$0")/items.txt"

# New fencing tokens continue in the fencing epoch of the stored server metadata.
epoch=$(printf %016x 1798688307000546225)
for key in outer restored; do
  token=$("$1" --request-timeout 20s run $key --wait 1m -- printenv MEMCACHEDLOCK_TOKEN)
  [[ $token == "$epoch"-* ]] || { echo "$key has the token $token, which is not from the epoch $epoch"; exit 1; }
done
echo "as in 1.6.0"
