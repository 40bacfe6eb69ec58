#!/usr/bin/env bash
# process_limit_test.sh PROGRAM ONE_FORK: the system refuses the process of the guard or the keeper. Then
# `run` must not start its command, and must leave the key free. Needs a memcached.
set -euxo pipefail
run=("$1" --request-timeout 1m run job)
for option in --at-least=1h --no-fork; do
  status=0
  printed=$(LD_PRELOAD=$2 "${run[@]}" "$option" -- echo begun) || status=$?
  [ "$status:$printed" = 71: ]
  "${run[@]}" --wait 1m -- true
done
