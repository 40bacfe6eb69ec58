#!/usr/bin/env bash
# layers_test.sh SOURCE [--draw]: checks that each file of src/ and include/ includes only what is in
# its own layer or in one before it, that the files of a layer include each other in no circle, and
# that src/README.md names every file. --draw: writes the graph to src/includes.txt.
set -euo pipefail
cd "$1"
layers="base wire server waiting lock admin cli"

# "FROM_LAYER FROM_UNIT TO_LAYER TO_UNIT" for each #include "…". A source and its header are one unit;
# a public header is in the layer of the sources behind it.
edges() {
  local files
  files=$(git ls-files --cached --others --exclude-standard 'src/*.?pp' 'include/*.hpp' |
    while read -r file; do [ ! -e "$file" ] || echo "$file"; done)
  # shellcheck disable=SC2086  # words
  { echo "$files"; grep -H '^#include "' $files; } | awk -F '[:"]' '
    BEGIN {
      n = split("version error key servers fencing_token release options client_options observer " \
                "prometheus detail/export detail/thread_end detail/plain_text detail/visible " \
                "detail/two_literals detail/wait_limit", names, " ")
      for (i = 1; i <= n; ++i) layer["include/memcachedlock/" names[i]] = "base"
      layer["include/memcachedlock/client"] = "server"
      n = split("inspect diagnosis move_servers memcachedlock", names, " ")
      for (i = 1; i <= n; ++i) layer["include/memcachedlock/" names[i]] = "admin"
    }
    function unit(file) {
      sub(/\..pp$/, "", file)
      if (sub(/^src\//, "", file)) { sub("/", " ", file); return file }
      found = file in layer ? layer[file] : "lock"
      sub(/^include\/memcachedlock\/(detail\/)?/, "", file)
      return found " " file
    }
    NF == 1 { known[$1]; next }
    {
      path = ($3 ~ /^memcachedlock\// ? "include/" : "src/") $3
      if (!(path in known)) {
        print $1 " includes " $3 ", which is not there" >"/dev/stderr"
        exit 1
      }
      print unit($1), unit(path)
    }' | LC_ALL=C sort -u
}
all=$(edges)

status=0
for layer in $layers; do
  # shellcheck disable=SC2086  # words
  late=$(awk -v layer="$layer" -v order="$layers" '
    BEGIN { n = split(order, names, " "); for (i = 1; i <= n; ++i) at[names[i]] = i }
    $1 == layer && at[$3] > at[layer] { print "  " $2 " -> " $3 "/" $4 }' <<<"$all")
  [ -z "$late" ] || { echo "$layer includes what comes after it:"; echo "$late"; status=1; }
  awk -v layer="$layer" '$1 == layer && $3 == layer && $2 != $4 { print $2, $4 }' <<<"$all" |
    tsort >/dev/null || { echo "a circle in $layer (above)"; status=1; }
done

# The shared library exports no more.
if grep -nE '^#include "(base|wire|server|waiting|lock|admin)/' src/cli/*.?pp; then
  echo "the program is made of public headers alone"
  status=1
fi

# A line a unit: which units of its own layer, and which layers, it includes.
draw() {
  local layer
  for layer in $layers; do
    echo "$layer"
    awk -v layer="$layer" -v order="$layers" '
      $1 == layer {
        units[$2]
        if ($3 == layer && $4 != $2) inside[$2] = inside[$2] " " $4
        if ($3 != layer) outside[$2, $3]
      }
      $3 == layer { units[$4] }
      END {
        n = split(order, names, " ")
        for (unit in units) {
          line = "  " unit
          if (inside[unit] != "") line = line " ->" inside[unit]
          above = ""
          for (i = 1; i <= n; ++i) if ((unit, names[i]) in outside) above = above " " names[i]
          if (above != "") line = line "  |" above
          print line
        }
      }' <<<"$all" | LC_ALL=C sort
  done
}
if [ "${2:-}" = --draw ]; then
  draw >src/includes.txt
  exit "$status"
fi

diff src/includes.txt <(draw) ||
  { echo "src/includes.txt is another graph; it is made by: $0 . --draw"; status=1; }
for file in $(git ls-files 'src/*.?pp' | sed 's,.*/,,; s/\.[ch]pp$//' | sort -u); do
  grep -qw -- "$file" src/README.md || { echo "src/README.md does not name $file"; status=1; }
done
exit "$status"
