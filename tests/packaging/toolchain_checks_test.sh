#!/usr/bin/env bash
# toolchain_checks_test.sh SOURCE COMPILER: checks that CMake rejects the C and C++ libraries with which the build would fail.
# A header that redefines their version macros stands in for each old library.
set -euo pipefail
source=$1 compiler=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# configure MACRO VALUE [OPTION...]
configure() {
  printf '#ifdef __cplusplus\n#include <version>\n#undef %s\n#define %s %s\n#endif\n' "$1" "$1" "$2" >"$work/old.h"
  cmake -S "$source" -B "$work/build" -G Ninja -DCMAKE_CXX_COMPILER="$compiler" -DCMAKE_CXX_FLAGS="-include $work/old.h" \
    -DMEMCACHEDLOCK_BUILD_{TESTS,EXAMPLES}=OFF "${@:3}" 2>&1 | tr -s ' \n' ' ' >"$work/log"
}

# rejects MESSAGE MACRO VALUE [OPTION...]
rejects() {
  ! configure "${@:2}" && grep -qF "$1" "$work/log" || { echo "${*:2} did not give \"$1\":"; cat "$work/log"; exit 1; }
}

accepts() { configure "$@" || { echo "$* was rejected:"; cat "$work/log"; exit 1; }; }

accepts _GLIBCXX_RELEASE 14
rejects "needs libstdc++ 14" _GLIBCXX_RELEASE 13
rejects "memcachedlock needs glibc 2.30" __GLIBC_MINOR__ 29
rejects "tool needs glibc 2.34" __GLIBC_MINOR__ 33
accepts __GLIBC_MINOR__ 34
accepts __GLIBC_MINOR__ 30 -DMEMCACHEDLOCK_BUILD_CLI=OFF
