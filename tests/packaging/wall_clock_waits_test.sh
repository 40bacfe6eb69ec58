#!/usr/bin/env bash
# wall_clock_waits_test.sh SOURCE BINARY...: checks that no timed wait depends on the wall clock.
set -euo pipefail
include=$1/include tool=$1/src/cli
shift

status=0
functions='pthread_[a-z_]*timed[a-z_]*|(sem|cnd|mtx|mq)_timed[a-z]+'
for binary in "$@"; do
  imported=$(nm --undefined-only --demangle --just-symbols "$binary")
  if grep -E "^($functions)(\$|[@(])" <<<"$imported" | grep -v ^pthread_cond_timedwait; then
    echo "$binary waits by the wall clock; use ConditionVariable or interruptible_sleep()"
    status=1
  fi
done

# pthread_cond_timedwait() uses the clock of its condition variable, and only ConditionVariable sets that clock.
if grep -rnE --exclude=condition_variable.hpp '^[^/]*(std::condition_variable|pthread_cond_)' "$include/memcachedlock/impl" "$tool"; then
  echo "a condition variable may wait by the wall clock; use ConditionVariable"
  status=1
fi

# The application compiles the templates in the public headers, so no binary of ours shows their waits.
if grep -rnE --exclude-dir=impl '^[^/]*((\.|->)wait_(for|until)\(|std::[a-z_]*timed_mutex)' "$include"; then
  echo "a public header may wait by the wall clock; use interruptible_sleep()"
  status=1
fi
exit $status
