# Turns Markdown as the forge shows it into what Doxygen understands: a link to a heading becomes one to an id, and
# a link to a file that is no page of the reference becomes text.
use strict;
use warnings;
use Cwd 'realpath';
use File::Basename;

my $path = shift;
my $source = dirname(__FILE__) . '/..';
my %id = map { realpath($_) => lc basename($_, '.md') }
  "$source/README.md", "$source/.github/CHANGES.md", "$source/src/PROTOCOL.md",
  glob("$source/examples/guide/*.md");
my $this = $id{realpath($path)};

# As on the forge, a repeated heading gets a number.
my %uses;
sub slug {
  my ($page, $title) = @_;
  $title = lc $title;
  $title =~ s/[^\w\s-]//g;
  $title =~ s/\s/-/g;
  my $earlier = $uses{$title}++;
  return "$page-$title" . ($earlier ? "-$earlier" : '');
}

sub link_to {
  my ($text, $target) = @_;
  return "[$text]($target)" if $target =~ m{^https?:};
  my ($file, $heading) = $target =~ /^([^#]*)(?:#(.*))?$/;
  my $of = $file eq '' ? $this : $id{realpath(dirname($path) . "/$file") // ''};
  return "[$text](\@ref " . (defined $heading ? "$of-$heading" : "page-$of") . ')' if $of;
  return $text eq basename($file) || $text =~ m{/} ? "`$text`" : $text;
}

open(my $in, '<', $path) or die "$path: $!\n";
my $in_code = 0;
my $first = 1;
while (<$in>) {
  $in_code = !$in_code if /^\s*```/;
  if (!$in_code) {
    if (/^(#+) (.*)$/) {
      $_ = "$1 $2 {#" . ($first ? "page-$this" : slug($this, $2)) . "}\n";
      $first = 0;
    }
    s/(?<!!)\[([^\]]+)\]\(([^)\s]+)\)/link_to($1, $2)/ge;
  }
  print;
}
