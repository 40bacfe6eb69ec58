# shellcheck shell=bash
# To be sourced by a script with its arguments SECONDS [SEED]: sets `seconds` and `seed`.
# prepare PROGRAM: installs what is needed and builds the program.
# shellcheck disable=SC2034  # for scripts that source this
seconds=${1:?usage: $(basename "$0") SECONDS [SEED]}
seed=${2:-$(($(od -An -N2 -tu2 /dev/urandom)))}
preset=${PRESET:-release}
cd "$(dirname "$0")/.." || exit
source tests/support/need.sh
export TSAN_OPTIONS=suppressions=$PWD/tests/support/tsan.txt LSAN_OPTIONS=suppressions=$PWD/tests/support/lsan.txt

prepare() {
  # shellcheck disable=SC2086  # words
  need $build_packages $test_packages
  cmake --preset "$preset" >/dev/null
  cmake --build --preset "$preset" --target "$1" >/dev/null
}
