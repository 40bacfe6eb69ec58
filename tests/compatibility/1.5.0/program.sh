#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: locks keys at a memcached with the items that dead clients of version 1.5.0 have left. Neither this
# file nor items.txt is ever edited to fit a change. MEMCACHEDLOCK_SERVERS names three servers, by their sockets.
set -euo pipefail
export MEMCACHEDLOCK_SERVERS=${MEMCACHEDLOCK_SERVERS%%,*}

perl -MIO::Socket::UNIX -ne '
  BEGIN { $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS}) or die $! }
  my ($item, $value) = /^(\S+) (.*)$/;
  print $server "set $item 0 0 ", length $value, "\r\n$value\r\n";
  <$server> eq "STORED\r\n" or die "$item was not stored";
' "$(dirname "$0")/items.txt"

# Fencing tokens go on with the NUMBER of the stored server item.
number=$(printf %016x 1798617122000821640)
for key in nested reused; do
  token=$("$1" --request-timeout 20s run $key --wait 1m -- printenv MEMCACHEDLOCK_TOKEN)
  [[ $token == "$number"-* ]] || { echo "$key has the token $token, and none of $number"; exit 1; }
done
echo "as in 1.5.0"
