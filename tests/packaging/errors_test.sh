#!/usr/bin/env bash
# errors_test.sh SOURCE: the manual's page of errors has each text that the library throws, in the first column of
# its tables, and no text that it does not.
set -euo pipefail
cd "$1"
perl -0777 -e '
  use strict;
  my $types = "Unavailable|ServerError|ServersDiffer|SlotsDiffer|WouldDeadlock|LeaseLost|InvalidKey|" .
    "InvalidServers|TimedOut|Overloaded|Cancelled";
  open(my $file, "<", "examples/guide/errors.md") or die;
  my ($section) = <$file> =~ /## What the errors say\n(.*)/s or die "the page has no such section\n";
  my @listed = $section =~ /^\|([^|]*)\|/mg;
  my @pieces = map { /`([^`]+)`/g } @listed;
  my ($all, $bad) = ("", 0);
  for my $name (split /\n/, `find src include -name "*.?pp" | grep -v src/cli/`) {
    open(my $source, "<", $name) or die;
    my $text = <$source>;
    $text =~ s/"\s*\n\s*"//g;  # a text over several lines
    $all .= $text;
    while ($text =~ /\b($types)\(\s*(?:fmt::format\(\s*)?"((?:[^"\\]|\\.)*)"/g) {
      my ($type, $message) = ($1, $2);
      my $fixed = join("...", split(/\{[^}]*\}|\\"/, $message));
      next if length($fixed) < 12;  # it goes on with a variable
      next if grep { index($message, $_) >= 0 } @pieces;
      print "$name: the manual does not list $type: $message\n";
      $bad = 1;
    }
  }
  for my $piece (@pieces) {
    next if index($all, $piece) >= 0;
    print "the manual lists what is thrown nowhere: $piece\n";
    $bad = 1;
  }
  exit $bad;
'
