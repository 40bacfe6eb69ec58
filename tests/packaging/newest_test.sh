#!/usr/bin/env bash
# newest_test.sh: builds the library and the program with OpenSSL 4 and g++ 16, and takes warnings for errors.
# Also runs the tests of the wrappers, which depend on the types that the standard library returns.
# Needs micromamba, memcached, CMake, Ninja and pkg-config. All libraries come from conda-forge, because its compiler
# does not search those of the system.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/packaging/conda_forge.sh
packages=$PWD/build/newest/packages build=build/newest/build

from_conda_forge "$packages" gxx=16 openssl=4 fmt libmemcached cli11 nlohmann_json gtest
cmake -S . -B $build -G Ninja -DCMAKE_CXX_COMPILER="$packages/bin/g++" -DCMAKE_PREFIX_PATH="$packages" \
  -DCMAKE_BUILD_TYPE=None -DMEMCACHEDLOCK_WERROR=ON -DMEMCACHEDLOCK_REQUIRE_ALL=ON \
  -DMEMCACHEDLOCK_BUILD_TESTS=OFF -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF >/dev/null
cmake --build $build
ldd $build/src/cli/memcachedlock | grep -F libssl.so.4
$build/src/cli/memcachedlock --version

echo "== the tests of the wrappers"
# They are built without CMake, which would ask for the packages of all tests. One unit compiles fastest.
printf '#include "%s.cpp"\n' support/{child,local_server,reserved_port} \
  lock/{passing,locked_function,with_lock,wrapper_arguments}_test >$build/wrappers_test.cpp
"$packages/bin/g++" -std=c++20 -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Werror -Wno-subobject-linkage \
  -Iinclude -Itests -isystem "$packages/include" $build/wrappers_test.cpp -o $build/wrappers_test \
  $build/libmemcachedlock.a -L"$packages/lib" -Wl,-rpath,"$packages/lib" \
  -lmemcached -lfmt -lssl -lcrypto -lgtest_main -lgtest -pthread
$build/wrappers_test --gtest_brief=1 --gtest_filter='-*Login*'  # this libmemcached has no SASL
