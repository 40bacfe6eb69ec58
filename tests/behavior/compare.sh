#!/usr/bin/env bash
# compare.sh [COUNT [FIRST]]  List the load figures that are worse than those of the last release, in the rows of the load table
#                             and in COUNT random rows (default: 200), whose numbers begin with FIRST (default: 1).
# RELEASE selects another commit to compare with.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/last_release.sh
count=${1:-200} first=${2:-1}
[[ $# -le 2 && $count =~ ^(0|[1-9][0-9]*)$ && $first =~ ^(0|[1-9][0-9]*)$ ]] || { sed -n '2,4s/^# //p' "$0" >&2; exit 2; }
release=$(git rev-parse --verify --quiet --short=8 "${RELEASE:-$last_release}^{commit}") ||
  { echo "this checkout lacks commit ${RELEASE:-$last_release}" >&2; exit 2; }

released=$PWD/build/compared/$release
old=build/release/tests/behavior/load_table_$release
new=build/release/tests/behavior/load_table
further_seeds=2,3,4,5,6
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

build_generators() {
  mkdir -p "$released"
  git archive "$release" | tar -x -C "$released"
  cmake -S "$released" --preset release -DMEMCACHEDLOCK_{REQUIRE_ALL,WERROR}=OFF >/dev/null
  cmake --build "$released/build/release" --target simulated_library --parallel "$(nproc)"
  cmake --preset release -DMEMCACHEDLOCK_REQUIRE_ALL=OFF -DMEMCACHEDLOCK_COMPARED_RELEASE="$released" >/dev/null
  cmake --build --preset release --target load_table "load_table_$release" --parallel "$(nproc)"
}

# worse_figures SEEDS ROW...
worse_figures() {
  "$old" show "$@" >"$work/released.txt"
  "$new" worse "$1" "$work/released.txt" "${@:2}"
}

rows_of() { cut -d ' ' -f 1,2 "$1" | uniq; }

# reason_for FIGURE: prints why the difference is accepted, or fails.
reason_for() {
  local pattern reason
  while IFS='|' read -r pattern reason; do
    # shellcheck disable=SC2053  # a pattern
    [[ $pattern != \#* && $reason == *[a-z]* && "$1 " == $pattern ]] && echo "${reason# }" && return
  done <tests/behavior/accepted.txt
  return 1
}

build_generators
mapfile -t rows < <(echo '*'; seq -f 'random_%.0f' "$first" $((first + count - 1)))
worse_figures 1 "${rows[@]}" >"$work/suspected"
mapfile -t rows < <(rows_of "$work/suspected")
: >"$work/persistent"
[ ${#rows[@]} = 0 ] || worse_figures $further_seeds "${rows[@]}" >"$work/persistent"

unexplained=0
for row in "${rows[@]}"; do
  if ! awk -v row="$row " 'index($0, row) == 1' "$work/persistent" | grep . >"$work/figures"; then
    echo "$row is worse only with some seeds"
    continue
  fi
  echo "$row is worse than in $release:"
  while read -r figure; do
    reason=$(reason_for "${figure%:*}") || unexplained=$((unexplained + 1))
    echo "  ${figure#"$row "}${reason:+ (accepted: $reason)}"
  done <"$work/figures"
  echo "  replay: for table in $old $new; do \$table show $further_seeds '$row'; done"
done

[ $unexplained = 0 ] ||
  { echo "$unexplained figures are worse. Fix their cause, or add them to tests/behavior/accepted.txt with a reason."; exit 1; }
echo "Apart from accepted differences, the load table and $count random rows are no worse than in $release."
