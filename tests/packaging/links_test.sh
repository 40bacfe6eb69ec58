#!/usr/bin/env bash
# links_test.sh DIRECTORY: each link in the documents below DIRECTORY leads to a file, and to a heading if it
# names one.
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
exit $status
