#!/usr/bin/env bash
# run.sh           the stage `quick`: tests each public header, in about five minutes on two cores
# run.sh --ci      the stages that every change must pass, in about 35 minutes
# run.sh --all     all stages, which must pass before a release
# run.sh STAGE...  these stages alone; tests/README.md says what each one does
# run.sh --list    the names of the stages
# run.sh --coverage  which lines the tests reach; at least 95 % must be (not part of --all)
# As root on Debian, it first installs what is missing. It removes no package, and starts no service.
# shellcheck disable=SC2086,SC2317  # lists of words; stages are called by their names
set -euo pipefail
cd "$(dirname "$0")/.."
source tests/support/need.sh

# The first list has the tests that sleep or watch a clock. --all fills their pauses with the second list, at a
# low priority. It runs `quick` and `more` within `debian13`.
sleeping_stages="debian13 workloads behavior comparison interposed compatibility manual cost release benchmarks torture oldest arm64 i386 tsan asan"
computing_stages="newest packages models warnings lint"
ci_stages="quick more workloads behavior interposed compatibility manual cost sanitizers"

# Left out under the thread sanitizer, as they find no more there than elsewhere: one thread reads a
# record, and one uses a connection, whatever its protocol. The program is not even built, as it has no
# threads but the library's.
of_one_thread="^Record|KeyDumps|Eviction|Hostile|Binary|Unix"
# Left out under all sanitizers: these run localedef, or measure the heap of glibc.
of_no_sanitizer="Locales|NothingIsLeftOfAMovedOne"

# build PRESET TARGETS [OPTION...]
build() (
  mkdir -p "build/$1"
  exec 9<"build/$1"
  flock 9  # see stage_prebuild
  cmake --preset "$1" "${@:3}" >/dev/null
  cmake --build --preset "$1" --target $2 --parallel "$(nproc)"
)

partly="-DMEMCACHEDLOCK_REQUIRE_ALL=OFF -DMEMCACHEDLOCK_BUILD_BENCHMARKS=OFF"

# run_label STAGE JOBS [OPTION...]: builds and runs the tests that stages.cmake has given this label.
run_label() {
  build release "$1_tests" "${@:3}"
  ctest --preset release -L "^$1\$" -j "$2"
}

# Most tests on real servers sleep through the pause of a new one, so many run at a time.
stage_quick() {
  run_label quick 24 $partly
  # CMake leaves these out if it does not find their packages.
  [ -z "${CI:-}" ] || cmake --build --preset release --target {asio_zlock,sqlite,postgres,prometheus}_test
}
stage_more() { run_label more 24 $partly; }
stage_workloads() { run_label workloads "$(nproc)"; }
stage_behavior() {
  build release "behavior_table load_table"
  tests/behavior/run.sh
}
stage_comparison() { tests/behavior/compare.sh; }
stage_interposed() { run_label interposed 4; }
stage_compatibility() { run_label compatibility 12; }
stage_manual() { run_label manual 6; }
stage_release() { run_label release 4; }  # Many of these tests compile.
stage_cost() {
  build release cost_calls
  tests/cost/run.sh build/release/tests/cost_calls
}
stage_benchmarks() {
  build release tests/benchmarks/all
  tests/benchmarks/run.sh --brief
}
stage_torture() {
  tests/torture.sh 20
  tests/torture.sh 10 "$RANDOM" datagrams
  tests/torture.sh 12 "$RANDOM" moves
  tests/torture.sh 10 "$RANDOM" majority
  tests/torture.sh 15 "$RANDOM" tls
  tests/torture.sh 15 "$RANDOM" sasl
  tests/store_torture.sh 15
}
stage_sanitizers() {
  build tsan lock_test
  ctest --preset tsan -L '^lock_test$' -E "$of_one_thread|$of_no_sanitizer"
  build asan_few_seeds workload_test
  build/asan_few_seeds/tests/simulation/workload_test --seeds=5
}
# --all compiles for the next two stages while earlier ones sleep.
stage_prebuild() {
  build tsan all
  build asan all
}
stage_tsan() {
  build tsan all
  ctest --preset tsan -E "$of_one_thread|$of_no_sanitizer"
  PRESET=tsan tests/torture.sh 15 "$RANDOM" tls
}
stage_asan() {
  build asan all
  ctest --preset asan -E "Simulation.replay|$of_no_sanitizer"
  PRESET=asan tests/torture.sh 15 "$RANDOM" tls
  tests/fuzz/run.sh 15
  build release simulation_test
  tests/simulation/replay_test.sh build/{release,asan}/tests/simulation/simulation_test
}
stage_oldest() { tests/packaging/oldest_test.sh; }
stage_debian13() { tests/packaging/debian_13_test.sh; }
stage_warnings() { build install all; }
stage_lint() { tests/lint/run.sh; }
stage_lint_changed() { tests/lint/run.sh --changed; }
stage_models() { tests/model/run.sh --short; }
stage_newest() { tests/packaging/newest_test.sh; }
stage_packages() { tests/packaging/package_managers_test.sh; }
stage_arm64() { tests/packaging/cross_test.sh arm64; }
stage_i386() { tests/packaging/cross_test.sh i386; }
stage_coverage() {
  need gcovr
  build coverage all
  ctest --preset coverage
  gcovr --root . --filter 'include/' --filter 'src/' \
    --object-directory build/coverage --exclude-throw-branches --fail-under-line 95 build/coverage
}

packages_of() {
  case $1 in
    quick) echo $quick_packages ${CI:+$optional_packages} ;;
    more) echo $quick_packages $boost_package libcli11-dev nlohmann-json3-dev zsh fish nutcracker faketime ;;
    warnings) echo libcli11-dev nlohmann-json3-dev ;;
    models) echo spin ;;
    newest) echo memcached ;;
    packages) echo memcached curl git zip unzip ;;
    debian13) echo mmdebstrap git ;;
    arm64 | i386) echo memcached mmdebstrap qemu-user clang-22 lld-22 ;;
    oldest) echo $test_packages ;;
    *) echo $test_packages clang-22 libclang-rt-22-dev lld-22 llvm-22 clang-tidy-22 lintian strace valgrind libhiredis-dev ;;
  esac
}

# run STAGE...: notes the outcome and the time of each. A failure ends only its own stage.
run() {
  local name begin status outcome
  for name in "$@"; do
    echo "== $name"
    begin=$SECONDS
    set +e  # a condition would switch -e off within the stage, too
    (set -e; "stage_$name")
    status=$?
    set -e
    outcome=passed
    [ $status = 0 ] || { outcome=FAILED; echo "== $name has failed"; }
    echo "$name $outcome in $((SECONDS - begin)) s" >>"$notes/outcomes"
  done
}

beside=
case $* in
  "") set -- quick ;;
  --ci) beside="warnings lint_changed"; set -- $ci_stages ;;
  --all) beside="prebuild $computing_stages"; set -- $sleeping_stages ;;
  --coverage) set -- coverage ;;
  --help) sed -n '2,8s/^# //p' tests/run.sh; exit ;;
  --list) printf '%s\n' quick more sanitizers $sleeping_stages $computing_stages; exit ;;
esac
for name in "$@"; do
  declare -F "stage_$name" >/dev/null || { echo "there is no stage $name; try --list or --help" >&2; exit 2; }
done

if [[ " $* " =~ \ (oldest|newest|packages|debian13|release)\  ]] && ! command -v micromamba >/dev/null; then
  echo "the stages oldest, newest, packages, debian13 and release need micromamba" >&2
  exit 1
fi

require_toolchain
packages=$build_packages
for name in "$@" $beside; do packages+=" $(packages_of "$name")"; done
# shellcheck disable=SC2046  # words
need $(printf '%s\n' $packages | sort -u)
[[ " $* " != *" quick "* ]] || want $optional_packages

notes=$(mktemp -d)
printf %s "$left_out" >"$notes/outcomes"
finish() {
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
  cat "$notes/beside" "$notes/outcomes"
  echo "$SECONDS s in all"
  rm -rf "$notes"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
set -m  # a process group of its own
(renice -n 19 "$BASHPID" >/dev/null; run $beside) </dev/null >"$notes/beside" 2>&1 &
set +m
run "$@"
wait $!
! grep -q FAILED "$notes/outcomes"
