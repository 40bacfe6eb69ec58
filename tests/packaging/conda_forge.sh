# shellcheck shell=bash
# To be sourced. from_conda_forge PREFIX ARGUMENT...: installs packages into PREFIX by micromamba, unless
# an earlier call with the same arguments has done so.
from_conda_forge() {
  local prefix=$1
  shift
  [ "$(cat "$prefix/arguments" 2>/dev/null)" != "$prefix $*" ] || return 0
  if ! command -v micromamba >/dev/null; then
    echo "micromamba is missing; this test needs it for packages of conda-forge: $*" >&2
    return 1
  fi
  rm -rf "$prefix"
  local log
  log=$(micromamba create -y -p "$prefix" --override-channels -c conda-forge "$@" 2>&1) ||
    { echo "$log" >&2; return 1; }
  echo "$prefix $*" >"$prefix/arguments"
}
