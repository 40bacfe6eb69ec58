#!/usr/bin/env bash
# run.sh [--all | --coverage]: installs what is needed (as root, on Debian 12 or 13), builds
# everything with g++ and runs the tests. Takes ten minutes on two cores.
# --all: also faults at every byte of a request, more seeds, the benchmarks and the packages; the address and
# undefined-behaviour sanitizers, and with clang++ under the thread sanitizer and with its thread-safety
# analysis; clang-tidy, the models, the fuzzers, torture, other machines (by qemu) and Debian 13.
# --coverage: only the tests, and which lines they reach; at least 95 % must be.
set -euo pipefail
cd "$(dirname "$0")/.."
source tests/support/need.sh
all=(clang libclang-rt-dev lld clang-tidy lintian spin qemu-user g++-aarch64-linux-gnu g++-i686-linux-gnu)

# stage NAME COMMAND...: runs it; its seconds are printed at the end, also after a failure.
timings=$(mktemp)
# shellcheck disable=SC2154  # it is assigned there
trap 'for job in $(jobs -pr); do kill -- "-$job" || true; done; echo; cat "$timings"; rm -f "$timings"' EXIT
stage() {
  local name=$1 begin=$SECONDS
  shift
  echo "== $name"
  "$@" || { echo "$name FAILED after $((SECONDS - begin)) s" >>"$timings"; exit 1; }
  echo "$name $((SECONDS - begin)) s" >>"$timings"
}

# The release compiles many files at once and makes no debug information, which takes a third of the
# time. It keeps the assertions. One of the other builds takes each file by itself.
build() {
  local how=()
  # Said each time, as CMake remembers it.
  [ "$1" != release ] || how=(-DCMAKE_UNITY_BUILD=on -DMEMCACHEDLOCK_BUILD_BENCHMARKS="$benchmarks"
    -DCMAKE_CXX_FLAGS_RELWITHDEBINFO="-O2 -g0")
  cmake --preset "$1" "${how[@]}" >/dev/null && cmake --build --preset "$1"
}
# Left out under the thread sanitizer, as they find no more there than elsewhere: one thread reads a
# record, and one uses a connection, whatever its protocol. The program is not even built, as it has no
# threads but the library's.
of_one_thread="^Record|KeyDumps|Eviction|Hostile|Binary|Unix"
# Left out under all sanitizers: these run a compiler or localedef, or measure the heap of glibc.
of_no_sanitizer="Misuse|Locales|NothingIsLeftOfAMovedOne"
benchmarks=off
# build_and_test PRESET [LEFT_OUT]: but for the tests whose names match LEFT_OUT.
build_and_test() {
  local left_out=${2:-}
  stage "$1: build" build "$1"
  stage "$1: tests" ctest --preset "$1" ${left_out:+-E "$left_out"}
}
# ahead COMMAND...: in the background, as tests sleep most of the time. It ends with this script.
ahead() {
  set -m  # a process group of its own
  (renice -n 19 "$BASHPID" >/dev/null; "$@") &
  set +m
}
# finish_build PRESET: waits for the build that was begun ahead. A second one prints its errors.
finish_build() {
  wait
  build "$1"
}

models() { tests/model/run.sh --short >build/models.log 2>&1; }
other_machine() { tests/packaging/cross_test.sh "$1" >"build/$1.log" 2>&1; }
# ended JOB LOG: waits for what was begun ahead, and prints what it has said.
ended() {
  local status=0
  wait "$1" || status=$?
  cat "$2"
  return $status
}

# shellcheck disable=SC2086  # words
case ${1:-} in
  "")
    stage packages need $build_packages $test_packages
    build_and_test release "FaultAtEveryByte|seeds_[2-4]_of|Packaging"
    ;;
  --all)
    stage packages need $build_packages $test_packages "${all[@]}"
    benchmarks=on
    stage "release: build" build release
    stage benchmarks tests/benchmarks/run.sh --brief
    ahead build tsan >/dev/null
    # Tests with the label `sanitized` run under the address sanitizer below, and without it in Debian
    # 13. The others mostly compile, so few run at a time.
    stage "release: tests" ctest --preset release -LE sanitized -j 3
    stage "tsan: build" finish_build tsan
    ahead build asan >/dev/null
    stage "tsan: tests" ctest --preset tsan -E "$of_one_thread|$of_no_sanitizer"
    stage "asan: build" finish_build asan
    stage clang-tidy tests/lint/run.sh
    ahead models
    searching=$!
    stage "asan: tests" ctest --preset asan -E "FaultAtEveryByte|Simulation.replay|$of_no_sanitizer"
    stage "replay of seeds" tests/simulation/replay_test.sh build/{release,asan}/tests/simulation/simulation_test
    stage fuzzers tests/fuzz/run.sh 15
    ahead other_machine arm64
    arm64=$!
    stage torture tests/torture.sh 20
    stage "torture of datagrams" tests/torture.sh 10 "$RANDOM" datagrams
    stage "torture of moves" tests/torture.sh 12 "$RANDOM" moves
    stage "torture of majorities" tests/torture.sh 10 "$RANDOM" majority
    stage "torture of stores" tests/store_torture.sh 15
    stage models ended "$searching" build/models.log
    ahead other_machine i386
    i386=$!
    stage "Debian 13" tests/packaging/debian_13_test.sh
    stage arm64 ended "$arm64" build/arm64.log
    stage i386 ended "$i386" build/i386.log
    ;;
  --coverage)
    stage packages need $build_packages $test_packages gcovr lintian
    build_and_test coverage
    stage coverage gcovr --root . --filter 'include/' --filter 'src/' \
      --object-directory build/coverage --exclude-throw-branches --fail-under-line 95 build/coverage
    ;;
  *)
    sed -n '2,7s/^# //p' "$0" >&2
    exit 2
    ;;
esac
