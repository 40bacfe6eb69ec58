#!/usr/bin/env bash
# added_enumerator_test.sh INCLUDE COMPILER: checks that a later release can add an enumerator.
# A copy of the headers with one more WarningKind stands in for that release.
set -euo pipefail
include=$1 compiler=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

cp -r "$include" later
cat >library.cpp <<'CPP'
#include <memcachedlock/observer.hpp>
using namespace memcachedlock;
std::string_view memcachedlock::to_string(WarningKind kind) noexcept { return detail::formatted_text(kind); }
MEMCACHEDLOCK_EXPORT WarningKind new_warning() { return WarningKind::added; }
CPP
cat >program.cpp <<'CPP'
#include <memcachedlock/observer.hpp>
memcachedlock::WarningKind new_warning();
int main() { return std::format("{}", new_warning()) != "unknown" || to_string(new_warning()) != "added"; }
CPP
build_library() {
  "$compiler" -std=c++23 -Wall -Werror -fPIC -shared -fvisibility=hidden -fvisibility-inlines-hidden -Ilater library.cpp -o liblater.so
}

sed -i 's/^enum class WarningKind[^{]*{/& added = 100, restart_numbering = -1,/' later/memcachedlock/observer.hpp
! build_library 2>log && grep -q 'added.* not handled' log || { echo "the compiler does not report a missing name"; cat log; exit 1; }

sed -i 's/^ *case WarningKind::lost_lease:/case WarningKind::added: return "added"; case WarningKind::restart_numbering: &/' \
  later/memcachedlock/observer.hpp
build_library
"$compiler" -std=c++23 -I"$include" program.cpp -L. -llater -Wl,-rpath,"$work" -o program
./program || { echo "an older program breaks the names of the library"; exit 1; }
