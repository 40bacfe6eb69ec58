#!/usr/bin/env bash
# Runs clang-tidy on all that CMake compiles: the library, the program, the examples and the tests. Fails for each
# finding that older_findings.txt does not list. That file names a finding by its file, its check and the text of
# its line, so that it still fits when lines move. With --changed, it omits the tests that have not changed since the last release.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/last_release.sh
export LC_ALL=C
export GLIBC_TUNABLES=glibc.malloc.hugetlb=1  # Page faults are slow in a virtual machine.
log=build/lint/clang-tidy.log
must_be_found=tests/lint/unguarded_write.cpp

# Version 22 takes half the time of earlier ones, because it does not search the headers of the system.
# Nothing is built. The sources are read many at once, because most of the time goes into their headers.
# clang-tidy does not follow a link to the compiler, and would miss the configuration file that selects libstdc++.
cmake --preset lint -DCMAKE_CXX_COMPILER="$(clang++-22 -print-prog-name=clang++)" >/dev/null
tidy=(-quiet -config "{InheritParentConfig: true, WarningsAsErrors: '-*', Checks: '-bugprone-suspicious-include'}")
# For the same reason the examples become one source, each in a namespace of its own. There, main() is an ordinary
# function, which would need a return statement.
mapfile -t examples < <(find "$PWD/examples" -name '*.cpp' | sort)
{
  grep -h '^#include' "${examples[@]}" | awk '!seen[$0]++'
  printf '%s\n' "${examples[@]}" | awk '{ printf "namespace example_%d {\n#include \"%s\"\n}\n", NR, $0 }'
} >build/lint/examples.cpp
database=build/lint
if [ "${1:-}" = --changed ] && git cat-file -e "$last_release" 2>/dev/null; then
  database=build/lint/changed
  { git diff --name-only -M100% --diff-filter=r "$last_release" && git ls-files --others --exclude-standard && echo $must_be_found; } |
    tests/lint/select_changed.py build/lint/compile_commands.json $database
fi
# Also left out: files that only include a header.
others='^(?!.*/build/lint/(examples/|tests/alone/))'
{
  clang-tidy-22 "${tidy[@]}" build/lint/examples.cpp -- -std=c++23 -Wno-return-type -Iinclude -Iexamples{,/catalog,/handler} &&
    run-clang-tidy-22 "${tidy[@]}" -p $database "$others"
} 2>&1 | sed 's/\x1b\[[0-9;]*m//g' >$log || { grep -E 'error|signal' $log; exit 1; }

# A header's finding is reported for each source that includes it, and a template's for each instance.
findings() {
  sed -nE 's/^([^:]+):([0-9]+):[0-9]+: warning: .* \[([^]]+)\]$/\2 \3 \1/p' $log | sort -u |
    while read -r line check file; do echo "$line $check $(realpath --relative-to=. "$file")"; done | sort -u |
    while read -r line check file; do echo "$file [$check] $(sed -n "${line}s/^ *//p" "$file")"; done | sort
}
# These checks only ask for newer spellings, and most tests predate them.
restyles_a_test='^(tests|examples)/[^ ]* \[[a-z]*-(use-ranges|use-starts-ends-with|container-contains)\]'
grep -q "$must_be_found.*thread-safety" $log || { echo "clang-tidy has not reported $must_be_found"; exit 1; }
new=$(findings | sed -E "\%$restyles_a_test%d; \%^$must_be_found %d" | comm -23 - <(sort tests/lint/older_findings.txt))
[ -z "$new" ] || { printf '%s\n' "$new" "$log explains these findings"; exit 1; }
