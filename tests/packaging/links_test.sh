#!/usr/bin/env bash
# links_test.sh DIRECTORY: each link in the documents below DIRECTORY leads to a file, and to a heading if it
# names one. The same holds for the pages and headings that comments and messages cite.
set -euo pipefail
cd "$1"
status=0
mapfile -t documents < <(find . -name '*.md' -not -path './build*')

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
    elif [[ $link == *#* ]] && ! grep -qxF -- "${link#*#}" <(headings "$file"); then
      echo "$document: $link leads to no heading"
      status=1
    fi
  done < <(perl -ne '
    $code = !$code if /^\s*```/;
    next if $code;
    print "$1\n" while /\]\(([^)\s]+)\)/g' "$document" | grep -v '^https\?:')
done

# A citation is `guide/PAGE.md`, `"Heading" in PAGE.md` or `PAGE.md, "Heading"`. It may continue on the next line.
citations() {
  # shellcheck disable=SC2016  # Perl's variables
  find . -type f -not -path './build*' -not -path './.git/*' -not -name '*.md' -not -name links_test.sh -print0 |
    xargs -0 grep -IlZF .md | xargs -0r perl -0777 -ne '
      s/"\s*\n\s*"//g;
      s/\s*\n\s*(?:\/\/+|#)?\s*/ /g;
      sub cite { my ($page, $id) = ($_[0], lc $_[1]); $id =~ s/[^\w\s-]//g; $id =~ s/\s/-/g; print "$ARGV $page $id\n" }
      cite($1, "") while /\b(guide\/[\w-]+\.md)/g;
      cite($2, $1) while /"([A-Z][^"]*)" in `?([\w\/-]+\.md)/g;
      cite($1, $2) while /([\w\/-]+\.md)`?, "([A-Z][^"]*)"/g'
}
while read -r source page id; do
  file=$(printf '%s\n' "${documents[@]}" | grep -F -m1 "/$page" || true)
  if [ -z "$file" ]; then
    echo "$source cites $page, which is no page"
    status=1
  elif [ -n "$id" ] && ! grep -qxF -- "$id" <(headings "$file"); then
    echo "$source cites $id, which is no heading of $page"
    status=1
  fi
done < <(citations | sort -u)
exit $status
