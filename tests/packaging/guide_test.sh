#!/usr/bin/env bash
# The manual is README.md and the pages in examples/guide/. Where a link stands alone in its line, with a colon
# behind it, the block below it shows that file. If the file is a program, "It prints:" and its output follow.
# A paragraph that begins with a link to a program may end with "It prints:" too.
# guide_test.sh SOURCE: each block shows its file as it is.
# guide_test.sh SOURCE --write: puts the files into the blocks.
# guide_test.sh SOURCE FILE COMMAND...: COMMAND, which runs examples/FILE, prints what the manual says.
# guide_test.sh SOURCE PAGE PROGRAM --session: what follows "$ " in the page is typed, PROGRAM being memcachedlock,
# a:11211 and b:11211 two servers, the first of them in use. It prints what the page says, but for blanks and
# repeated lines about the time that is left.
set -euo pipefail
cd "$1"
here=$PWD/tests/support

if [[ $# -eq 1 || $2 == --write ]]; then
  perl -MFile::Basename -e '
    my ($write, $bad) = (shift, 0);
    sub contents { local (@ARGV, $/) = @_; -e $_[0] or die "$_[0], which the manual shows, is not there\n"; <> }
    for my $page ("README.md", glob "examples/guide/*.md") {
      my $shown = contents($page);
      my $right = $shown =~ s{^(\[[^\]]*\]\(([^)]+)\):\n```\w+\n)(.*?)(?=^```$)}
                             {$1 . contents(dirname($page) . "/$2")}gmser;
      if ($right =~ /(?<!:\n)^```cpp/m) { print "$page shows a program without a file\n"; $bad = 1; }
      next if $right eq $shown;
      if (!$write) { print "$page shows another file than there is\n"; $bad = 1; next; }
      open(my $out, ">", $page) or die;
      print $out $right;
    }
    exit $bad;' -- "${2:-}"
elif [[ ${4:-} != --session ]]; then
  expected=$(perl -0777 -ne '
    BEGIN { $file = shift }
    print $1 if m{^\[[^\]]*\]\([^)]*/\Q$file\E\)(?::\n```\w+\n(?:(?!^```).)*^```\n| (?:(?!\n\n).)*?)It prints:\n```\n(.*?)^```$}ms
    ' "$2" examples/guide/*.md)
  beside=()
  [ "$2" != postgres.cpp ] || beside=(pg_virtualenv -t -o fsync=off)
  # In a directory where a program may leave what it writes.
  # shellcheck disable=SC2016  # expanded inside
  printed=$("$here/with_memcached.sh" sh -c 'cd "$WORK" && "$@" >&2 && cat printed' - \
    "${beside[@]}" sh -c '"$@" >printed' - "${@:3}")
  diff <(echo "$expected") <(echo "$printed")
else
  work=$(mktemp -d)
  servers=()
  trap 'kill "${servers[@]}"; wait || true; rm -rf "$work"' EXIT
  for name in a b; do
    memcached -u root -U 0 -p 0 -s "$work/$name" &
    servers+=($!)
    until [ -S "$work/$name" ]; do sleep 0.01; done
  done
  memcachedlock() { "$program" "$@"; }
  program=$3
  export MEMCACHEDLOCK_SERVERS="$work/a"
  # The blocks without a language.
  expected=$(awk '/^ *```/ { inside = !inside; wanted = inside && /```$/; next } wanted' "examples/guide/$2" |
    sed 's/^ *//')
  memcachedlock run first -- true
  printed=$(grep '^\$ ' <<<"$expected" | while read -r _ typed; do
    echo "\$ $typed"
    eval "$(sed "s|\b\([ab]\):11211|$work/\1|g" <<<"$typed")" 2>&1 </dev/null || true
  done | sed "s|$work/\([ab]\)|\1:11211|g; s/: [0-9.]* s left/: 30 s left/" | uniq)
  diff <(tr -s ' ' <<<"$expected") <(tr -s ' ' <<<"$printed")
fi
