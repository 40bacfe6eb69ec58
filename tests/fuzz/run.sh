#!/usr/bin/env bash
# run.sh [SECONDS]: fuzzes each kind of foreign bytes, all at once for so long (30 s), from the corpora
# kept here.
set -euo pipefail
seconds=${1:-30}
cd "$(dirname "$0")/../.."
kinds=(servers record grant key options duration commands token bypass)
cmake --preset asan >/dev/null
cmake --build --preset asan --target "${kinds[@]/%/_fuzz}"

fuzz() {
  local name=$1 found
  found=$(mktemp -d)
  "build/asan/tests/fuzz/${name}_fuzz" -max_total_time="$seconds" -max_len=2048 -timeout=10 \
    -print_final_stats=1 -artifact_prefix="$found/" "$found" "tests/fuzz/corpus/$name" \
    >"$found.log" 2>&1 || { tail -30 "$found.log"; echo "$name: see $found"; return 1; }
  echo "fuzzed $name: $(grep -o 'number_of_executed_units: [0-9]*' "$found.log")"
  rm -rf "$found" "$found.log"
}
running=()
for name in "${kinds[@]}"; do
  fuzz "$name" &
  running+=($!)
done
for one in "${running[@]}"; do wait "$one"; done  # also for one that has failed already
