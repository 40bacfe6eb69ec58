// Acquires and releases in one call.
#pragma once

#include <gtest/gtest.h>

#include "memcachedlock/client.hpp"
#include "memcachedlock/lock.hpp"

/// Calls lock(arguments...). The destructor of `lock` releases it.
template <class AnyLock, class... Arguments>
void lock_once(AnyLock lock, const Arguments&... arguments) {
  lock.lock(arguments...);
}

/// Makes the first contact with a server, and leaves an idle connection. No request of this comes
/// later, as the check after an unlock() would.
inline void warm_up(const memcachedlock::MemcachedClient& client) {
  memcachedlock::Lock lock(client, "warm");
  lock.lock();
  EXPECT_EQ(lock.release(), memcachedlock::Release::released);
}
