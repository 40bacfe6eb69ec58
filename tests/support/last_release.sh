# shellcheck shell=bash
# To be sourced: the commit of the last release, with which the ABI test, the load comparison and the lint compare the working tree.
# shellcheck disable=SC2034  # for scripts that source this
last_release=fe4f5caf
