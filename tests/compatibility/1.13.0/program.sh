#!/usr/bin/env bash
# program.sh MEMCACHEDLOCK: frees the locks of one process, as a script written for version 1.13.0 does. Never edit this
# file to make a change pass. MEMCACHEDLOCK_SERVERS names the sockets of three servers.
set -euo pipefail
tool=("$1" --request-timeout 20s)

# The job is the operator here, and its parent is the holder.
if [ "${2:-}" = as-job ]; then
  holder=$(uname -n | LC_ALL=C tr -c '"-.0-?A-~\n' '?'):$PPID  # The tool replaces unusual characters.
  [ "$("${tool[@]}" list --holder "$holder" --names)" = job ]
  report=$("${tool[@]}" --json break --holder "$holder" --yes)
  grep -q '"complete": true' <<<"$report"
  grep -q '"locks": \[' <<<"$report"
  grep -q '"outcome": "freed"' <<<"$report"

  status=0
  "${tool[@]}" break --holder "$holder" --yes || status=$?
  [ $status = 1 ]
  echo "as in 1.13.0"
  exit
fi

"${tool[@]}" run job --wait 1m --on-lost ignore -- "$0" "$1" as-job
