// The lock of a plain with_zlock call as an object, so that scenarios can inspect its lease.
#pragma once

#include "scenario.hpp"

/// A fail-open lock that the library treats as if no code could see its lease. Only such a lock
/// starts working before it has confirmed its grant. Its lease does not grow.
class UnexposedLock final : public mcl::BasicLock {
 public:
  UnexposedLock(const mcl::MemcachedClient& client, std::string_view key,
                const mcl::ZLockOptions& options = {})
      : BasicLock(client, key, options.lock_options(), mcl::LockType::zlock,
                  {.is_unexposed = true}) {}
};
