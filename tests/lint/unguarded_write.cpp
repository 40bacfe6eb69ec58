// run.sh fails unless clang-tidy reports this write, because MCL_GUARDED_BY would then be ignored
// in the library too.
#include "platform/mutex.hpp"

struct Counter {
  void increment() { ++count; }

  memcachedlock::detail::Mutex mutex;
  int count MCL_GUARDED_BY(mutex) = 0;
};
