#!/usr/bin/env bash
# package_managers_test.sh [conan|vcpkg|meson]...: runs the instructions of install.md for these tools (default: all),
# and then acquires a lock on a real memcached with each resulting program. The library is built without optimization.
# Only micromamba uses the network, because the packages in stand_ins/ replace the dependencies.
# Needs micromamba, memcached, the packages of the library, and curl, git, zip and unzip for vcpkg.
# shellcheck disable=SC2317  # The tests are called by name.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/packaging/conda_forge.sh
source=$PWD tools=$PWD/build/packages/tools
export LIBMEMCACHED_PREFIX=$PWD/build/packages/libmemcached CMAKE_GENERATOR=Ninja
from_conda_forge "$tools" conan=2 vcpkg meson patchelf
from_conda_forge "$LIBMEMCACHED_PREFIX" --no-deps libmemcached=1.0.18

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The rest of that environment stays out of PATH, where CMake and Meson would find its libraries.
mkdir "$work/bin"
ln -s "$tools"/bin/{conan,vcpkg,meson,patchelf} "$work/bin"
PATH=$work/bin:$PATH

fail() {
  echo "$*" >&2
  exit 1
}

# quietly COMMAND...: keeps the output in $work/log, and shows it only if the command fails.
quietly() { "$@" >"$work/log" 2>&1 || fail "$(cat "$work/log")"; }

# rejects MESSAGE COMMAND...
rejects() {
  if "${@:2}" >"$work/log" 2>&1; then fail "this should have failed: ${*:2}"; fi
  grep -qF "$1" "$work/log" || fail "the error lacks '$1': $(cat "$work/log")"
}

# manual HEADING LANGUAGE: prints the first code block in that language below the heading.
manual() {
  awk -v heading="$1" -v begin="\`\`\`$2" '
    inside && /^```/ { exit }
    inside { print }
    sub(/^#+ /, "") && $0 == heading { below = 1 }
    below && $0 == begin { inside = 1 }
    END { exit !inside }' "$source/examples/guide/install.md"
}

# new_project NAME CHECKOUT: enters a new project that has a copy of the repository in the directory CHECKOUT.
new_project() {
  echo "== $1"
  mkdir -p "$work/${1// /_}/$2"
  cd "$work/${1// /_}"
  cp -r "$source"/{CMakeLists.txt,LICENSE,README.md,cmake,examples,include,src,tests} "$2"
  cp "$source/examples/first_lock.cpp" main.cpp
  manual 'Package managers' cmake >CMakeLists.txt
}

# check_program LIBRARIES: the program acquires a lock, and loads exactly these shared libraries of ours and of
# libmemcached. A library is prefixed with "system:" unless it comes from this test.
check_program() {
  local loaded
  loaded=$(ldd build/service | awk -v work="$work" '$1 ~ /^libmemcached(lock|-dbg)?\.so/ {
    sub(/\.so.*/, "", $1)
    print (index($3, work) == 1 ? "" : "system:") $1
  }' | LC_ALL=C sort | xargs)
  [ "$loaded" = "$1" ] || fail "the program loads '$loaded' instead of '$1'"
  "$source/tests/packaging/example_test.sh" "$PWD/build/service" '^rebuilding the reports$'
}

test_conan() {
  export CONAN_HOME=$work/conan_home
  quietly conan remote remove '*'
  echo 'compiler: {gcc: {version: ["16"]}}' >"$CONAN_HOME/settings_user.yml"  # Conan 2.26 does not know it.
  quietly conan profile detect
  printf 'tools.cmake.cmaketoolchain:%s\n' generator=Ninja "extra_variables={'CMAKE_CXX_FLAGS_RELEASE': '-O0'}" \
    >"$CONAN_HOME/global.conf"
  local package commands generator
  for package in libmemcached/1.0.18 fmt/9.1.0 openssl/{3.0.0,4.0.1} libcurl/8.0.0; do
    quietly conan create "$source/tests/packaging/stand_ins" --name "${package%/*}" --version "${package#*/}"
  done
  commands=$(manual Conan sh)

  new_project "Conan version and unsupported settings" memcachedlock
  sed -i 's/_PATCH .*/_PATCH 987/' memcachedlock/include/memcachedlock/version.hpp
  quietly conan export memcachedlock/cmake/conan
  grep -qE 'Exported: memcachedlock/[0-9]+\.[0-9]+\.987#' "$work/log" || fail "the version is not from version.hpp"
  rejects 'required C++ standard (23)' conan create memcachedlock/cmake/conan -s compiler.cppstd=20
  rejects 'supports only Linux' conan create memcachedlock/cmake/conan -s compiler.cppstd=23 -s os=FreeBSD
  quietly conan remove --confirm 'memcachedlock/*'  # The version range would select this copy.

  new_project "Conan static" memcachedlock
  quietly bash -ec "$commands"
  check_program ""
  cmp "$source/LICENSE" "$CONAN_HOME"/p/b/memca*/p/licenses/LICENSE

  echo "== Conan with a later requirement that rejects OpenSSL 4"
  quietly conan graph info --requires={memcachedlock,libcurl}/'[*]' -s compiler.cppstd=23

  new_project "Conan shared with header-only fmt" memcachedlock
  quietly bash -ec "${commands//--build=missing/--build=missing -o \'*:shared=True\' -o \'fmt/*:header_only=True\'}"
  # shellcheck disable=SC1091  # Conan generates this file.
  (set +u && source build/conanrun.sh && check_program "libmemcached libmemcachedlock")

  for generator in CMakeDeps CMakeConfigDeps; do
    new_project "FetchContent with $generator" memcachedlock
    {
      manual 'Package managers' cmake | grep -v memcachedlock
      manual 'As a CMake subproject' cmake
    } >CMakeLists.txt
    quietly conan install --requires={libmemcached,fmt,openssl}/'[*]' -g $generator -g CMakeToolchain -of build \
      -o 'fmt/*:header_only=True'
    quietly cmake -B build -DCMAKE_TOOLCHAIN_FILE=conan_toolchain.cmake -DCMAKE_BUILD_TYPE=Release \
      -DFETCHCONTENT_SOURCE_DIR_MEMCACHEDLOCK="$PWD/memcachedlock"
    quietly cmake --build build
    check_program ""
    ninja -C build -t deps >headers
    grep -q '/conan_home/.*/libmemcached-1.0/memcached.h' headers || fail "the library ignores Conan's headers"
  done
}

test_vcpkg() {
  export VCPKG_ROOT=$work/vcpkg_root VCPKG_DISABLE_METRICS=1 VCPKG_FORCE_SYSTEM_BINARIES=1 \
    VCPKG_BINARY_SOURCES=clear X_VCPKG_ASSET_SOURCES='clear;x-block-origin' VCPKG_DEFAULT_TRIPLET=x64-linux
  mkdir -p "$VCPKG_ROOT/ports"
  cp -r "$tools"/share/vcpkg/{.vcpkg-root,LICENSE.txt,scripts,triplets} "$VCPKG_ROOT"
  cp -r "$tools"/share/vcpkg/ports/vcpkg-cmake{,-config} "$VCPKG_ROOT/ports"
  local port commands directory flags
  for port in libmemcached-awesome fmt openssl; do
    mkdir "$VCPKG_ROOT/ports/$port"
    cp "$source/tests/packaging/stand_ins/portfile.cmake" "$VCPKG_ROOT/ports/$port"
    echo "{\"name\": \"$port\", \"version\": \"0\"}" >"$VCPKG_ROOT/ports/$port/vcpkg.json"
  done
  echo 'set(VCPKG_CMAKE_CONFIGURE_OPTIONS -DCMAKE_CXX_FLAGS_RELEASE=-O0)' |
    tee -a "$VCPKG_ROOT"/triplets/{x64-linux,community/x64-linux-dynamic}.cmake >/dev/null
  commands=$(manual vcpkg sh)

  new_project "vcpkg with a stale version" memcachedlock
  sed -i 's/_PATCH .*/_PATCH 987/' memcachedlock/include/memcachedlock/version.hpp
  rejects 'but version.hpp' bash -ec "$commands"

  new_project "vcpkg static" memcachedlock
  quietly bash -ec "$commands"
  grep -qFx "$(head -1 "$source/cmake/vcpkg/usage")" "$work/log" || fail "vcpkg does not print the usage file"
  check_program ""

  new_project "vcpkg static debug" memcachedlock
  quietly bash -ec "${commands/=Release/=Debug}"
  check_program ""

  for directory in lib debug/lib; do
    echo "== vcpkg static with $directory/pkgconfig"
    flags=$(PKG_CONFIG_PATH=$VCPKG_ROOT/installed/x64-linux/$directory/pkgconfig pkg-config --cflags --libs memcachedlock)
    # shellcheck disable=SC2086  # The flags are separate words.
    quietly c++ -std=c++23 main.cpp -o build/service $flags -Wl,--trace
    if grep -E '/lib(memcached|hashkit)' "$work/log" | grep -vF "$VCPKG_ROOT"; then
      fail "the link needs the system's libmemcached"
    fi
    check_program ""
  done

  new_project "vcpkg shared" memcachedlock
  commands=${commands/vcpkg install/vcpkg install --triplet=x64-linux-dynamic}
  commands=${commands/cmake -B build/cmake -B build -DVCPKG_TARGET_TRIPLET=x64-linux-dynamic}
  quietly bash -ec "$commands"
  check_program "libmemcached libmemcachedlock"

  new_project "vcpkg shared debug" memcachedlock
  quietly bash -ec "${commands/=Release/=Debug}"
  check_program "libmemcached-dbg libmemcachedlock"
}

test_meson() {
  new_project Meson subprojects/memcachedlock
  manual Meson meson >meson.build
  quietly bash -ec "$(manual Meson sh)"
  check_program system:libmemcached

  local targets  # `docs` exists if Doxygen is installed, but is built only on request.
  targets=$(meson introspect build --targets | grep -oP '"name": "\K[^"]+' | grep -vx docs | sort | xargs)
  [ "$targets" = "memcachedlock service" ] || fail "Meson builds more than the library and the program: $targets"
  [ "$(meson introspect build --installed)" = "{}" ] || fail "Meson would install files of the library"
  ninja -C build -t commands service.p/main.cpp.o >compile_command
  if grep -e -Wconversion compile_command; then fail "our warning flags reach the application"; fi
}

[ $# -gt 0 ] || set -- conan vcpkg meson
for tool in "$@"; do "test_$tool"; done
