#!/usr/bin/env bash
# choice_test.sh SOURCE PREFIX: checks which libmemcached a project links, both with SOURCE as a subproject and with
# the static library that is installed in PREFIX.
set -euo pipefail
source=$1 prefix=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
system=$(pkg-config --variable=libdir libmemcached)/libmemcached.so
status=0

# config_file DIRECTORY TARGET: writes a package that defines TARGET.
config_file() {
  mkdir -p "$work/$1"
  cat >"$work/$1/libmemcached-config.cmake" <<END
add_library($2 STATIC IMPORTED)
set_target_properties($2 PROPERTIES IMPORTED_LOCATION /${1%%/*}/libmemcached.a)
END
}
config_file generated libmemcached::libmemcached
config_file failed libmemcached::libmemcached
echo 'set(libmemcached_FOUND FALSE)' >>"$work/failed/libmemcached-config.cmake"
config_file renamed libmemcached::other
config_file installed/lib/cmake/libmemcached libmemcached::libmemcached
# With Conan, a config file also replaces FindOpenSSL, which would load FindPkgConfig as a side effect.
printf 'add_library(OpenSSL::%s INTERFACE IMPORTED)\n' SSL Crypto >"$work/generated/OpenSSLConfig.cmake"
like_conan=(-DCMAKE_PREFIX_PATH="$work/installed;$work/generated" -DCMAKE_FIND_PACKAGE_PREFER_CONFIG=ON)

# The pkg-config file of a static libmemcached lists some of the archives that it needs, and omits others.
mkdir -p "$work/static/lib/pkgconfig"
archives=("$work"/static/lib/lib{memcached,listed,hashkit,p9y}.a)
touch "${archives[@]}"
printf '%s\n' 'Name: libmemcached' 'Description: static' 'Version: 1.1.4' \
  "Libs: -L$work/static/lib -lmemcached -llisted" >"$work/static/lib/pkgconfig/libmemcached.pc"

# expect LIBRARIES OPTION...: with these CMake options, both of our targets link LIBRARIES in this order, and no other
# libmemcached.
expect() {
  local way target linked
  for way in -DSOURCE="$source" -Dmemcachedlock_ROOT="$prefix"; do
    rm -rf "$work/build"
    cmake -G Ninja -S "$source/tests/packaging/choice" -B "$work/build" "$way" "${@:2}" >/dev/null || true
    for target in with_memcachedlock with_header_only; do
      linked=$(ninja -C "$work/build" -t commands $target | tail -1 |
        grep -oE '[^ ]*lib(memcached|listed|hashkit|p9y)\.(a|so)' | awk '!seen[$0]++' | xargs) || true
      [ "$linked" != "$1" ] || continue
      echo "$way ${*:2}: $target links '$linked' instead of $1"
      status=1
    done
  done
}

expect "$system"
expect /imported/libmemcached.a -DOWN=imported
expect built/libmemcached.a -DOWN=built
expect /imported/libmemcached.a -DOWN=imported -DPKG_CONFIG_EXECUTABLE=/nonexistent
expect /pkg_config/libmemcached.a -DOWN='imported;pkg_config'
expect /generated/libmemcached.a "${like_conan[@]}"
expect /imported/libmemcached.a -DCMAKE_PREFIX_PATH="$work/generated" -DOWN=imported
expect "$system" -DCMAKE_PREFIX_PATH="$work/renamed"
expect "$system" -DCMAKE_PREFIX_PATH="$work/failed"
expect "$system" -DCMAKE_PREFIX_PATH="$work/installed" -DCMAKE_INSTALL_PREFIX="$work/installed"
expect "${archives[*]}" -DCMAKE_PREFIX_PATH="$work/static"
expect "${archives[*]}" -DCMAKE_PREFIX_PATH="$work/static" -DOWN=searched

# Our own tests must configure with a provided target too.
cmake -G Ninja -S "$source" -B "$work/top" "${like_conan[@]}" -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF >/dev/null

rm -rf "$work/build"
if cmake -G Ninja -S "$source/tests/packaging/choice" -B "$work/build" -DSOURCE="$source" \
  -DPKG_CONFIG_EXECUTABLE=/nonexistent >"$work/log" 2>&1 || ! grep -q 'Could NOT find PkgConfig' "$work/log"; then
  echo "without pkg-config and without a target, the error does not name pkg-config"
  status=1
fi
exit $status
