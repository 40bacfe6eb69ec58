#!/usr/bin/env bash
# prose_test.sh SOURCE: the words are spelled well, each link between the documents and to files leads somewhere,
# and each test that a map of the code or of the tests names exists.
set -euo pipefail
cd "$1"
status=0
mapfile -t documents < <(find . -name '*.md' -not -path './build*')
# Not the tests' sources: they have words of odd bytes. `AtLeast` is a suite of theirs.
codespell -L atleast README.md LICENSE .github cmake examples include src tests/README.md || status=1

if grep -nE 'cmake --build.* (--parallel|-j) *($|[&;`-])' "${documents[@]}"; then
  echo "without a number of jobs, make starts all compilers at once"
  status=1
fi

if grep -nP 'memcached -M(?! -F)' README.md examples/guide/*.md; then
  echo "without -F, a flush can admit a second holder"
  status=1
fi

tests/packaging/links_test.sh . || status=1

# A test is named `Suite.Test`, and a whole suite `Suite.*`.
perl -0777 -ne '
  BEGIN {
    my $tests = `cat tests/*/*_test.cpp tests/simulation/*/*_test.cpp tests/simulation/scenarios/*/*_test.cpp`;
    $exists{"$1.$2"} = $exists{"$1.*"} = 1 while $tests =~ /TEST(?:_[FP])?\(\s*(\w+),\s*(\w+)\)/g;
  }
  for my $name (grep { !$exists{$_} } /(?:`|Caught by )([A-Z]\w+\.(?:[A-Z]\w+|\*))(?:\/\w+)?[`.]/g) {
    print "$ARGV names $name, which is no test\n";
    $status = 1;
  }
  END { exit $status }
' src/*.md tests/README.md tests/simulation/{README.md,planted_faults.txt} || status=1
exit $status
