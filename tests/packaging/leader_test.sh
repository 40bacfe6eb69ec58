#!/usr/bin/env bash
# leader_test.sh WORKER PROGRAM: starts the example worker.cpp twice. The second process leads only after the
# first has got SIGTERM. PROGRAM is memcachedlock. Runs under with_memcached.sh.
set -euo pipefail
cd "$WORK"
trap 'kill $(jobs -pr) 2>/dev/null || true' EXIT
eventually() { timeout 120 sh -c "until $1; do sleep 0.05; done"; }
export program=$2

"$1" >first &
first=$!
eventually 'grep -q "cleaning up" first'
"$1" >second &
second=$!
eventually "\"\$program\" inspect catalog/clean-up --json | grep -Eq '\"pid\": ?$second\\b'"
[ ! -s second ]

kill "$first"
wait "$first"
eventually 'grep -q "cleaning up" second'
kill "$second"
wait "$second"
