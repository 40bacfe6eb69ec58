// Names the library's threads, so that `top -H` and debuggers show whose they are.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <pthread.h>

namespace memcachedlock::detail {

/// REQUIRES: `name` has at most 15 characters, which is the limit of Linux.
inline void name_this_thread(const char* name) noexcept {
  (void)pthread_setname_np(pthread_self(), name);
}

}  // namespace memcachedlock::detail
