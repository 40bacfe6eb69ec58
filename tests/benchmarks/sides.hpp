// The peers with which the benchmarks compare the library, each behind the same two calls.
#pragma once

#include <memory>
#include <string>

/// A lock as one thread or process uses it.
class Side {
 public:
  Side() = default;
  virtual ~Side() = default;
  Side(const Side&) = delete;
  Side& operator=(const Side&) = delete;
  virtual void lock() = 0;
  virtual void unlock() = 0;
};

/// A FIFO semaphore that waits with `BLPOP` at the Redis at HOST:PORT. Defined only with hiredis.
std::unique_ptr<Side> redis_queue_side(const std::string& address, int slots);

/// The classic `add` and `delete` lock at the memcached at HOST:PORT, polled every 2.5 to 5 ms.
std::unique_ptr<Side> memcached_add_side(const std::string& address);

/// `pg_advisory_lock` on a connection of its own. Defined only with libpqxx.
std::unique_ptr<Side> advisory_side(const std::string& connection_string);
