#!/usr/bin/env bash
# guide_test.sh SOURCE: checks the snippets of README.md and examples/guide/. The line before a snippet ends with
# a link to its file, and a colon. Each paragraph of the snippet must stand in that file, in the same order and
# with any indentation. A snippet has at most 15 lines.
# A YAML snippet is checked only if it has such a link.
set -euo pipefail
cd "$1"
perl -MFile::Basename -e '
  use strict;
  my $status = 0;
  sub fail { print "@_\n"; $status = 1 }
  sub contents { open(my $file, "<", $_[0]) or die "$_[0]: $!\n"; local $/; <$file> }
  sub unindented { "\n$_[0]" =~ s/^ +//gmr }
  for my $page ("README.md", glob "examples/guide/*.md") {
    my ($text, $most) = (contents($page), 15);
    while ($text =~ /(?:\]\(([^)]+)\):\n)?^```(cpp|python|crontab|yaml)\n(.*?)^```$/gms) {
      my ($link, $language, $snippet) = ($1, $2, $3);
      next if !$link && $language eq "yaml";
      if (!$link) { fail "$page has a snippet without a link to its file"; next }
      fail "$page shows more than $most lines of $link" if $snippet =~ tr/\n// > $most;
      my ($source, $at) = (unindented(contents(dirname($page) . "/$link")), 0);
      for my $paragraph (split /^\n/m, $snippet) {
        $at = index($source, unindented($paragraph), $at);
        fail "$page shows lines that $link does not have:\n$paragraph" if $at < 0;
      }
    }
  }
  exit $status;'
