#!/usr/bin/env bash
# errors_test.sh SOURCE: each text in the first column of the manual's tables of errors is a text of the library.
set -euo pipefail
cd "$1"
perl -0777 -e '
  use strict;
  open(my $file, "<", "examples/guide/errors.md") or die;
  my ($section) = <$file> =~ /## Error messages\n(.*)/s or die "the page has no such section\n";
  my @listed = $section =~ /^\|([^|]*)\|/mg;
  my @pieces = map { /`([^`]+)`/g } @listed;
  @pieces or die "the page lists no text\n";
  my ($all, $bad) = ("", 0);
  for my $name (split /\n/, `find src include -name "*.?pp" | grep -v src/cli/`) {
    open(my $source, "<", $name) or die;
    my $text = <$source>;
    $text =~ s/"\s*\n\s*"//g;  # a text over several lines
    $all .= $text;
  }
  for my $piece (@pieces) {
    next if index($all, $piece) >= 0;
    print "the manual lists what is thrown nowhere: $piece\n";
    $bad = 1;
  }
  exit $bad;
'
