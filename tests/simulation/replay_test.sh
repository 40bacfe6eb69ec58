#!/usr/bin/env bash
# replay_test.sh PROGRAM [OTHER_BUILD]: a seed takes the same course in each run: with and without a trace,
# with another heap, and in another build of the simulator.
set -euo pipefail
program=$1 other=${2:-$1}

digest() { "$@" --gtest_filter='Workload.*' | grep -ao 'digest [0-9a-f]*$'; }
same() { [ "$2" = "$3" ] || { echo "$1: $2, and then $3"; exit 1; }; }

same "another heap" "$(digest "$program" --seeds=10)" \
  "$(GLIBC_TUNABLES=glibc.malloc.tcache_count=0:glibc.malloc.mmap_threshold=4096 digest "$other" --seeds=10)"
same "a trace" "$(digest "$program" --seed=7)" "$(digest "$other" --seed=7 --trace)"
[ "$(digest "$program" --seed=1)" != "$(digest "$program" --seed=2)" ] || { echo "all seeds are alike"; exit 1; }
