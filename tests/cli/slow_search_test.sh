#!/usr/bin/env bash
# slow_search_test.sh PROGRAM SLOW_SEARCH: a command that has lost its lock must not continue to work
# while `run` searches for its descendants to kill them. Needs a memcached.
set -euxo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
status=0
printed=$(LD_PRELOAD=$2 "$1" --request-timeout 1m run job --max-hold 5s --on-lost kill -- \
  env -u LD_PRELOAD sh -c 'until [ -e searching ]; do sleep 0.05; done; echo late') || status=$?
[ -e searching ]
[ "$status:$printed" = 75: ]
