#!/usr/bin/env bash
# man_page_test.sh PAGE PROGRAM: the page has no mistakes of form, and it and the completions beside it
# name every option that the program has.
set -euo pipefail
"$(dirname "$0")/../support/need_program.sh" groff
page=$1 program=$2
warnings=$(groff -man -Tutf8 -ww "$page" 2>&1 >/dev/null)
[ -z "$warnings" ] || { echo "$warnings"; exit 1; }
completions=$(dirname "$page")/completions
for command in '' run inspect list top break doctor 'servers show' 'servers move'; do
  # shellcheck disable=SC2086  # the empty word is none
  "$program" $command --help | grep -o -E -- '--[a-z-]+' | sort -u | while read -r option; do
    case $option in --help | --color | --version) continue ;; esac
    for file in "$page" "$completions"/*; do
      # groff writes a dash as \-, fish an option without them.
      sed 's/\\-/-/g; s/ -l / --/g' "$file" | grep -E -e "$option([^a-z-]|\$)" >/dev/null ||
        { echo "$option of \"$command\" is not in $file"; exit 1; }
    done
  done
done
