# shellcheck shell=bash
# To be sourced. need PACKAGE...: installs those Debian packages that are missing (as root).
# shellcheck disable=SC2034  # for scripts that source this
build_packages="g++ cmake ninja-build pkg-config libmemcached-dev libfmt-dev libssl-dev"
test_packages="memcached libgtest-dev libbenchmark-dev libsqlite3-dev sasl2-bin libsasl2-modules
  postgresql pgbouncer libpqxx-dev libcli11-dev nlohmann-json3-dev zsh fish groff-base
  prometheus prometheus-cpp-dev codespell curl doxygen doxygen-awesome-css graphviz git mmdebstrap dpkg-dev locales openssl util-linux redis-server nutcracker iproute2 nftables"
# 1.77 or later; Debian 12 has 1.74 by the plain name.
# shellcheck disable=SC1091  # not a file of ours
: "${debian:=$(source /etc/os-release && echo "${VERSION_CODENAME:-other}")}"  # or what a script says
boost_package=libboost-dev
[ "$debian" != bookworm ] || boost_package=libboost1.81-dev
test_packages+=" $boost_package"

need() {
  local missing=() package
  for package in "$@"; do
    dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' ||
      missing+=("$package")
  done
  [ ${#missing[@]} -eq 0 ] && return
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
}
