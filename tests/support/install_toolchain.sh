#!/usr/bin/env bash
# install_toolchain.sh ROOT: makes g++ 16 and CMake 4.4 the defaults of the Debian system in ROOT, which is a chroot or,
# in a container, `/`. Debian 12 and 13 have older versions, so both come from conda-forge. Needs x86-64, root and micromamba.
set -euo pipefail
root=${1:?usage: install_toolchain.sh ROOT}
gcc=/usr/local/lib/gcc-16 cmake=/usr/local/lib/cmake-4.4
multiarch=x86_64-linux-gnu

# create PREFIX PACKAGE...
create() {
  micromamba create --quiet -y -p "$root$1" --relocate-prefix "$1" --override-channels -c conda-forge "${@:2}" >/dev/null
}
create $gcc gxx_impl_linux-64=16 libstdcxx=16
create $cmake cmake=4.4

ln -sf $cmake/bin/{cmake,cpack,ctest} "$root/usr/local/bin"
ln -sf $gcc/bin/x86_64-conda-linux-gnu-gcov "$root/usr/local/bin/gcov"
# The options select Debian's C library and packages instead of the compiler's own sysroot.
for name in gcc cc g++ c++; do
  cat >"$root/usr/local/bin/$name" <<END
#!/bin/sh
exec $gcc/bin/x86_64-conda-linux-gnu-$name --sysroot=/ -idirafter /usr/include/$multiarch -B/usr/lib/$multiarch "\$@"
END
  chmod +x "$root/usr/local/bin/$name"
done

# Debian's clang 22, if it is installed later, uses the same libstdc++.
mkdir -p "$root/usr/lib/llvm-22/bin"
headers=$(echo "$root$gcc"/lib/gcc/*/16.*)
echo "--gcc-install-dir=${headers#"$root"}" >"$root/usr/lib/llvm-22/bin/x86_64-pc-linux-gnu.cfg"

mkdir -p "$root/usr/local/lib/$multiarch"
ln -sf $gcc/lib/lib{stdc++.so.6,gcc_s.so.1} "$root/usr/local/lib/$multiarch"
echo /usr/local/lib/$multiarch >"$root/etc/ld.so.conf.d/0-gcc-16.conf"  # The first file takes precedence.
chroot "$root" ldconfig
