#!/usr/bin/env bash
# transcript_test.sh PAGE PROGRAM: types what follows "$ " in a page of the manual, with PROGRAM as memcachedlock.
# a:11211 and b:11211 stand for two servers, of which the first is in use. The output must be that of the page,
# except for blanks and repeated lines about the time that is left.
set -euo pipefail
work=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}"; wait || true; rm -rf "$work"' EXIT
for name in a b; do
  memcached -u root -U 0 -p 0 -s "$work/$name" &
  servers+=($!)
  until [ -S "$work/$name" ]; do sleep 0.01; done
done
memcachedlock() { "$program" "$@"; }
program=$2
export MEMCACHEDLOCK_SERVERS="$work/a"
# The blocks without a language.
expected=$(awk '/^ *```/ { inside = !inside; wanted = inside && /```$/; next } wanted' "$1" |
  sed 's/^ *//')
memcachedlock run first -- true
printed=$(grep '^\$ ' <<<"$expected" | while read -r _ typed; do
  echo "\$ $typed"
  eval "$(sed "s|\b\([ab]\):11211|$work/\1|g" <<<"$typed")" 2>&1 </dev/null || true
done | sed "s|$work/\([ab]\)|\1:11211|g; s/: [0-9.]* s left/: 30 s left/" | uniq)
diff <(tr -s ' ' <<<"$expected") <(tr -s ' ' <<<"$printed")
