#!/usr/bin/env bash
# run.sh [SEED...]  Compare the library's behavior with the files in expected/, and check the rules (default seed: 1).
# run.sh --rewrite  Replace those files with the current behavior, and check the rules.
# PRESET selects the build (default: release).
set -euo pipefail
cd "$(dirname "$0")/../.."
preset=${PRESET:-release}
expected=tests/behavior/expected
actual=$(mktemp -d)
trap 'rm -rf "$actual"' EXIT

[ -f "build/$preset/build.ninja" ] || cmake --preset "$preset" -DMEMCACHEDLOCK_REQUIRE_ALL=OFF >/dev/null
cmake --build --preset "$preset" --target behavior_table load_table --parallel "$(nproc)"

# Status 1 means that a rule is broken, in which case the table is still complete.
status=0
measure() {
  "build/$preset/tests/behavior/behavior_table" write "$1" "$actual" tests/behavior/exceptions.txt || status=$?
  [ $status -le 1 ] || exit $status
  "build/$preset/tests/behavior/load_table" update "$1" $expected/load.txt >"$actual/load.txt"
}

if [ "${1:-}" = --rewrite ]; then
  measure 1
  rm -rf $expected
  mkdir $expected
  cp "$actual"/* $expected
  exit $status
fi

for seed in "${@:-1}"; do
  measure "$seed"
  diff -r -U 0 $expected "$actual" && continue
  echo "The behavior has changed (seed $seed). If you can explain every cell, run tests/behavior/run.sh --rewrite."
  exit 1
done
[ $status != 0 ] || echo "The behavior tables are unchanged, and the rules hold."
exit $status
