#!/usr/bin/env bash
# breaks_test.sh COMPILER INCLUDE: changes a copy of the headers. The files api.cpp must accept what
# is appended, and refuse each change that breaks a program.
# shellcheck disable=SC2016  # for perl
set -euo pipefail
compiler=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$2/memcachedlock" "$work"
printf '#include "%s"\n' "$(realpath "$(dirname "$0")")"/*/api.cpp >"$work/all.cpp"

compile() { "$compiler" -std=c++20 -w -fsyntax-only -I"$work" "$work/all.cpp"; }
# change HEADER SUBSTITUTION
change() { perl -0777 -pi -e "$2 or die q(no match in $1)" "$work/memcachedlock/$1"; }
# breaks CHECK HEADER SUBSTITUTION: the compiler must name CHECK after this change.
checks=()
breaks() {
  checks+=("$1")
  change "$2" "$3"
}

change options.hpp 's/(struct LockOptions \{.*?)^\};/$1 bool added = false; };/ms'
change observer.hpp 's/(enum class EventKind \{.*?)\};/$1, added };/s'
compile

# New overloads.
breaks 'FUNCTION(parse_servers,' servers.hpp 's/parse_servers\(.*;/$& void parse_servers(int);/'
breaks 'MEMBER(BasicLock, extend,' lock.hpp 's/bool extend\(\);/$& bool extend(int);/'
# A new default argument.
breaks 'MEMBER(LockedWorker, step_down,' worker.hpp 's/void step_down\(/$&int = 0/'
# Swapped fields of one type, a new field in the padding, and a new first enumerator.
breaks 'fields of Traffic' diagnosis.hpp 's/ reads = (.*?) writes = / writes = $1 reads = /s'
breaks 'fields of LockOptions' options.hpp 's/bool renew = false;/$& bool inserted = false;/'
breaks 'values of Release' release.hpp 's/enum class Release \{/$& inserted,/'
errors=$(compile 2>&1 || true)
for check in "${checks[@]}"; do
  grep -qF "$check" <<<"$errors" || { echo "$errors"; echo "did not fail: $check"; exit 1; }
done
