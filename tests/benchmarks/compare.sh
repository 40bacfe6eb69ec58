#!/usr/bin/env bash
# compare.sh COMMIT [ROUNDS [MILLISECONDS]]: runs this tree's lock_kinds_benchmark with the library of COMMIT
# (2.0.0 or later) and then with this tree's library, and prints both tables. Compare the ratios to the peer,
# which depend less on the machine's load than throughput does. Needs root and the packages that run.sh installs.
set -euo pipefail
commit=${1:?usage: compare.sh COMMIT [ROUNDS [MILLISECONDS]]}
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/before"
git archive "$commit" | tar -x -C "$work/before"
# COMMIT keeps its own CMakeLists.txt, which depends on the rest of its build.
cp tests/benchmarks/*.[ch]pp "$work/before/tests/benchmarks"
build() {
  cmake -S "$1" -B "$2" -G Ninja -DCMAKE_BUILD_TYPE=Release -DMEMCACHEDLOCK_BUILD_BENCHMARKS=ON \
    -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF -DMEMCACHEDLOCK_BUILD_CLI=OFF >/dev/null
  cmake --build "$2" --target lock_kinds_benchmark >/dev/null
}
build "$work/before" "$work/build"
build . build/benchmarks
printf '## %s\n\n' "$commit"
"$work/build/tests/benchmarks/lock_kinds_benchmark" "${@:2}"
printf '\n## Working tree\n\n'
build/benchmarks/tests/benchmarks/lock_kinds_benchmark "${@:2}"
