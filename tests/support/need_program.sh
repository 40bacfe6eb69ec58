#!/usr/bin/env bash
# need_program.sh PROGRAM [COMMAND...]: runs the command if the program is installed. Otherwise it names
# the program and exits with 77, which skips a test. With the variable CI, it exits with 1 instead.
command -v "$1" >/dev/null && { "${@:2}"; exit; }
echo "$1 is not installed"
[ -z "${CI:-}" ] || exit 1
exit 77
