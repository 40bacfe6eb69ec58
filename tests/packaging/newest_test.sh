#!/usr/bin/env bash
# newest_test.sh: builds the library and the program with OpenSSL 4 and g++ 16, and takes warnings for errors.
# Needs micromamba, CMake, Ninja and pkg-config. All libraries come from conda-forge, because its compiler
# does not search those of the system.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/packaging/conda_forge.sh
packages=$PWD/build/newest/packages build=build/newest/build

from_conda_forge "$packages" gxx=16 openssl=4 fmt libmemcached cli11 nlohmann_json
cmake -S . -B $build -G Ninja -DCMAKE_CXX_COMPILER="$packages/bin/g++" -DCMAKE_PREFIX_PATH="$packages" \
  -DCMAKE_BUILD_TYPE=None -DMEMCACHEDLOCK_WERROR=ON -DMEMCACHEDLOCK_REQUIRE_ALL=ON \
  -DMEMCACHEDLOCK_BUILD_TESTS=OFF -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF >/dev/null
cmake --build $build
ldd $build/src/cli/memcachedlock | grep -F libssl.so.4
$build/src/cli/memcachedlock --version
