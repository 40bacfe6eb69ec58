# Prepares a public header for Doxygen without changing its line numbers. It groups the declarations by the headings
# of memcachedlock.hpp, hides what an application cannot call, and turns citations of the manual into links.
use strict;
use warnings;
use File::Basename;

sub contents {
  open(my $in, '<', $_[0]) or die "$_[0]: $!\n";
  local $/;
  return <$in>;
}
sub blank { return $_[0] =~ s/[^\n]//gr }
sub slug { return lc($_[0]) =~ s/[^\w\s-]//gr =~ s/\s/-/gr }

my $path = shift;
my $header = basename($path);
$_ = contents($path);

# Doxygen takes a digit separator for the start of a character literal.
s/(?<=\d)'(?=\d)//g;

# Doxygen also filters the internal headers that the public ones include.
my $umbrella_path = dirname($path) . '/memcachedlock.hpp';
if (!-e $umbrella_path) {
  print;
  exit;
}

# A heading is the first line of a paragraph of includes. Its group has every header that the paragraph names.
my $umbrella = contents($umbrella_path);
my ($definitions, $group) = ('');
while ($umbrella =~ m{^// (.+)\.\n((?://.*\n)*(?:#include .*\n)+)}mg) {
  my ($title, $members) = ($1, $2);
  my $id = slug($title) =~ tr/-/_/r;
  $definitions .= "/** \@defgroup $id $title */\n";
  $group = $id if $members =~ /\b\Q$header\E/;
}
if ($header eq 'memcachedlock.hpp') {
  $_ .= $definitions;
} elsif (/^namespace memcachedlock/m) {
  defined $group or die "$path: name this header under a heading of memcachedlock.hpp\n";
  s{^(namespace memcachedlock\S* \{)$}{$1 /** \@addtogroup $group */ /** \@\{ */}mg;
  s{^(?=\}  // namespace memcachedlock)}{/** \@\} */ }mg;
  # Only a documented file can be the target of a link. Its first paragraph describes it.
  my ($description) = m{\A((?://.+\n)*)};
  $_ .= "\n/// \@file\n" . $description =~ s{^//}{///}mgr;
}

# These overloads only turn a mistake into a compiler error. Deleted copy operations stay, because they are informative.
s{^ */// Deleted, because[^;]*= delete;(?:\n[^;/]*= delete;)*}{blank($&)}mge;
s{^( *)/// Does not compile, because.*?^\1\}}{blank($&)}msge;
# Only the library's own classes use the protected members.
s/^ protected:/ private:/mg;

# A citation may continue on the next line.
my $gap = qr{(?:\s|///)+};
s{(?:"([A-Z][^"]*)"${gap}in$gap)?`examples/guide/([\w-]+)\.md`}{
  my ($citation, $heading, $page) = ($&, $1, $2);
  my $target = defined $heading ? "$page-" . slug($heading =~ s/$gap/ /gr) : "page-$page";
  "\@ref $target" . join('', $citation =~ m{\n *///}g)
}ge;
print;
