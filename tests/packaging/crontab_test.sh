#!/usr/bin/env bash
# crontab_test.sh CRONTAB PROGRAM: starts each job of the example crontab twice, as two hosts would. Each must run
# once. PROGRAM is memcachedlock. Runs under with_memcached.sh.
set -euo pipefail
cd "$WORK"
ln -s "$2" memcachedlock
PATH=$WORK:$PATH
printed=$(grep '^[0-9*]' "$1" | while read -r _ _ _ _ _ job; do
  job=${job/ -- / -- echo }
  sh -c "$job" && sh -c "${job/--wait 5m/--wait 1s}" || echo "status $?"
done)
diff <(printf '%s\n' fetch-feeds make-reports) <(echo "$printed")
