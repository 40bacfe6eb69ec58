#!/usr/bin/env bash
# prose_test.sh SOURCE: the words are spelled well, each link between the documents and to files leads somewhere,
# and each test that FAULTS.md names exists.
set -euo pipefail
cd "$1"
status=0
mapfile -t documents < <(find . -name '*.md' -not -path './build*')
# Not the tests' sources: they have words of odd bytes. `AtLeast` is a suite of theirs.
codespell -L atleast README.md LICENSE .github cmake examples include src || status=1

if grep -nE 'cmake --build.* (--parallel|-j) *($|[&;`-])' "${documents[@]}"; then
  echo "without a number of jobs, make starts all compilers at once"
  status=1
fi

# headings FILE: by the ids that a forge gives them.
headings() {
  perl -ne '
    $code = !$code if /^\s*```/;
    next if $code || !/^#+ (.*)$/;
    ($_ = lc $1) =~ s/[^\w\s-]//g;
    s/\s/-/g;
    print "$_\n"' "$1"
}
for document in "${documents[@]}"; do
  while read -r link; do
    file=${link%%#*}
    [ -n "$file" ] && file=$(dirname "$document")/$file || file=$document
    if [ ! -e "$file" ]; then
      echo "$document: $link leads to no file"
      status=1
    elif [[ $link == *#* ]] && ! headings "$file" | grep -qxF -- "${link#*#}"; then
      echo "$document: $link leads to no heading"
      status=1
    fi
  done < <(perl -ne '
    $code = !$code if /^\s*```/;
    next if $code;
    print "$1\n" while /\]\(([^)\s]+)\)/g' "$document" | grep -v '^https\?:')
done
# In the last column of a table: `Suite`, `Suite.Test`, `Test`, or the beginning of one and "...".
perl -0777 -ne '
  BEGIN { $tests = `cat tests/*/*_test.cpp tests/simulation/*/*_test.cpp tests/CMakeLists.txt`; $/ = undef }
  my (%names, $bad);
  while ($tests =~ /TEST(?:_[FP]|_SUITE(?:_P)?)?\(\s*(\w+)(?:,\s*(\w+))?\)/g) {
    $names{$_} = 1 for grep { defined } $1, $2, defined $2 ? "$1.$2" : undef;
  }
  for my $cell (/^\|.*\| ([^|]*) \|$/mg) {
    for my $name ($cell =~ /`([A-Z][\w.]*)`/g) {
      my $begin = $name =~ s/\.\.\.$//r;
      next if $names{$begin} || ($begin ne $name && grep { index($_, $begin) == 0 } keys %names);
      print "src/FAULTS.md names $name, which is no test\n";
      $bad = 1;
    }
  }
  exit !!$bad;
' src/FAULTS.md || status=1
exit $status
