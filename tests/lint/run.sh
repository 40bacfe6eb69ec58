#!/usr/bin/env bash
# Runs clang-tidy on all that CMake compiles: the library, the program, the examples and the tests. Fails for each
# finding that older_findings.txt does not list. That file names a finding by its file, its check and the text of
# its line, so that it still fits when lines move.
set -euo pipefail
cd "$(dirname "$0")/../.."
export LC_ALL=C
log=build/lint/clang-tidy.log

# Nothing is built. The sources are read many at once, because most of the time goes into their headers. The files in
# alone/ only include a header that others include too.
cmake --preset lint >/dev/null
run-clang-tidy -quiet -p build/lint -config "{InheritParentConfig: true, WarningsAsErrors: '-*',
  Checks: '-bugprone-suspicious-include'}" '^(?!.*/tests/alone/)' 2>&1 | sed 's/\x1b\[[0-9;]*m//g' >$log ||
  { grep -E 'error|signal' $log; exit 1; }

# A header's finding is reported for each source that includes it, and a template's for each instance.
findings() {
  sed -nE 's/^([^:]+):([0-9]+):[0-9]+: warning: .* \[([^]]+)\]$/\2 \3 \1/p' $log | sort -u |
    while read -r line check file; do echo "$line $check $(realpath --relative-to=. "$file")"; done | sort -u |
    while read -r line check file; do echo "$file [$check] $(sed -n "${line}s/^ *//p" "$file")"; done | sort
}
new=$(findings | comm -23 - <(sort tests/lint/older_findings.txt))
[ -z "$new" ] || { printf '%s\n' "$new" "$log explains these findings"; exit 1; }
