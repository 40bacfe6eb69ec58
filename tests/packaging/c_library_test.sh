#!/usr/bin/env bash
# c_library_test.sh PROGRAM: checks that the program calls none of the functions for processes and
# descriptors that musl or glibc 2.28 lack.
set -euo pipefail
lacking='close_range|closefrom|pidfd_[a-z_]+|tgkill|_Fork|execveat|epoll_pwait2|sig(abbrev|descr)_np'
called=$(nm -D --undefined-only "$1")
if grep -wE "$lacking" <<<"$called"; then
  echo "not every C library has these functions"
  exit 1
fi
