#!/usr/bin/env bash
# items_test.sh MEMCACHEDLOCK DUMP: loads the items of an earlier release into memcached, and then locks each key that has
# a record among them. The leases in those records have expired. MEMCACHEDLOCK_SERVERS names the server's socket.
set -euo pipefail
tool=("$1" --request-timeout 20s)
dump=$2

perl -MIO::Socket::UNIX -ne '
  BEGIN { $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS}) or die $! }
  my ($item, $value) = /^(\S+) (.*)$/;
  print $server "set $item 0 0 ", length $value, "\r\n$value\r\n";
  <$server> eq "STORED\r\n" or die "$item was not stored";
' "$dump"

# New fencing tokens continue in the fencing epoch of the stored server metadata, if the dump has any.
epoch=$(awk '$2 == "mcl-server1" { print $4 }' "$dump")
keys=$(sed -n 's/^memcachedlock:\([^ ^]*\) mcl2 .*/\1/p' "$dump")
[ -n "$keys" ]
for key in $keys; do
  token=$("${tool[@]}" run "$key" --lease 3s --wait 1m -- printenv MEMCACHEDLOCK_TOKEN)
  [[ -z $epoch || $token == *"$(printf %016x "$epoch")"-* ]] || { echo "the token $token is not from the epoch $epoch"; exit 1; }
done
