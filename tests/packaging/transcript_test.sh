#!/usr/bin/env bash
# transcript_test.sh PAGE PROGRAM: types what follows "$ " in a page of the manual, with PROGRAM as memcachedlock.
# a:11211 and b:11211 stand for two servers, of which the first is in use. The output must be that of the page,
# except for blanks and repeated lines about the time that is left. Runs under with_three_servers.sh.
set -euo pipefail
memcachedlock() { "$program" "$@"; }
program=$2
export MEMCACHEDLOCK_SERVERS="$WORK/a.sock"
# The blocks without a language.
expected=$(awk '/^ *```/ { inside = !inside; wanted = inside && /```$/; next } wanted' "$1" |
  sed 's/^ *//')
memcachedlock run first -- true
printed=$(grep '^\$ ' <<<"$expected" | while read -r _ typed; do
  echo "\$ $typed"
  eval "$(sed "s|\b\([ab]\):11211|$WORK/\1.sock|g" <<<"$typed")" 2>&1 </dev/null || true
done | sed "s|$WORK/\([ab]\)\.sock|\1:11211|g; s/: [0-9.]* s left/: 30 s left/" | uniq)
diff <(tr -s ' ' <<<"$expected") <(tr -s ' ' <<<"$printed")
