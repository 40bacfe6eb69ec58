#!/usr/bin/env bash
# guide_test.sh SOURCE: checks the snippets of README.md and examples/guide/. The line before a snippet ends with
# a link to its file, and a colon. The snippet must be an excerpt of that file, with any indentation, and must have
# a line `// ...` (or `# ...`) wherever it omits lines that are not blank. A C++ snippet must close its braces.
# A snippet has at most 15 lines, except that the tutorial may show one complete program.
# A YAML snippet is checked only if it has such a link.
set -euo pipefail
cd "$1"
perl -MFile::Basename -e '
  use strict;
  my ($status, $most, $programs) = (0, 15, 0);
  sub fail { print "@_\n"; $status = 1 }
  sub contents { open(my $file, "<", $_[0]) or die "$_[0]: $!\n"; local $/; <$file> }
  sub normalized { "\n$_[0]" =~ s/^ +//gmr =~ s/\n+/\n/gr }
  # The code of an example, without its opening comment and its expected output.
  sub program { $_[0] =~ s{\A(?://.*\n)+}{}r =~ s{\n// Prints:.*}{}sr }
  for my $page ("README.md", glob "examples/guide/*.md") {
    my $text = contents($page);
    while ($text =~ /(?:\]\(([^)]+)\):\n)?^```(cpp|python|crontab|yaml)\n(.*?)^```$/gms) {
      my ($link, $language, $snippet) = ($1, $2, $3);
      next if !$link && $language eq "yaml";
      if (!$link) { fail "$page has a snippet without a link to its file"; next }
      my $file = contents(dirname($page) . "/$link");
      next if basename($page) eq "getting-started.md" && $snippet eq program($file) && !$programs++;
      fail "$page shows more than $most lines of $link" if $snippet =~ tr/\n// > $most;
      fail "$page shows unbalanced braces from $link" if $language eq "cpp" && $snippet =~ tr/{// != $snippet =~ tr/}//;
      my ($source, $at) = (normalized($file), 0);
      for my $part (split m{^ *(?://|#) \.\.\.\n}m, $snippet) {
        my $lines = normalized($part);
        my $found = index($source, $lines, $at);
        if ($found < 0) { fail "$page shows lines that $link does not have, or omits some without \"// ...\":\n$part"; last }
        $at = $found + length($lines) - 1;
      }
    }
  }
  exit $status;'
