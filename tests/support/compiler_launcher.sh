#!/bin/sh
# compiler_launcher.sh COMPILER ARGUMENT...: runs a compiler with huge pages and less garbage collection, which does
# not change its output. Compiling is most of CI's work, and page faults and TLB misses are slow in a virtual machine.
export GLIBC_TUNABLES=glibc.malloc.hugetlb=1

case $(readlink -f "$1") in
  *clang*) exec "$@" ;;
esac

# tests/run.sh builds this library from huge_pages.cpp. LD_PRELOAD cannot quote a path with spaces, so it gets only the name.
directory=${0%/*}/../../build/launcher
if [ -e "$directory/huge_pages.so" ]; then
  export LD_LIBRARY_PATH="$directory${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}" LD_PRELOAD=huge_pages.so
fi
exec "$@" --param ggc-min-heapsize=524288
