#!/usr/bin/env bash
# output_test.sh FILE COMMAND...: COMMAND runs the example FILE, with a private memcached and directory. It must
# print what the comment "Prints:" at the end of FILE says.
set -euo pipefail
expected=$(sed -E '1,/^(\/\/|#) Prints:$/d; s/^(\/\/|#) //' "$1")
beside=()
case ${1##*/} in
  handler.cpp | postgres.cpp | version_column.cpp) beside=(pg_virtualenv -t -o fsync=off) ;;
esac
[ ${#beside[@]} = 0 ] || "$(dirname "$0")/../support/need_program.sh" "${beside[0]}"
# shellcheck disable=SC2016  # expanded inside
printed=$("$(dirname "$0")/../support/with_memcached.sh" sh -c 'cd "$WORK" && "$@" >&2 && cat printed' - \
  "${beside[@]}" sh -c '"$@" >printed' - "${@:2}")
diff <(echo "$expected") <(echo "$printed")
