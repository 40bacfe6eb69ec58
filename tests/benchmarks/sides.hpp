// The locks that the benchmarks compare, each behind the same two calls.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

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

struct NamedSide {
  std::string name;
  /// Called once in each thread or process. Threads of one process may share a client. Only
  /// this library needs `key`: the other sides wait for each release, so they can keep one key.
  std::function<std::unique_ptr<Side>(const std::string& key)> make;
};

/// The lock by `SET NX PX` at the Redis at HOST:PORT.
std::unique_ptr<Side> redis_side(const std::string& address);

/// A FIFO semaphore that waits with `BLPOP` at the Redis at HOST:PORT. Defined only with hiredis.
std::unique_ptr<Side> redis_queue_side(const std::string& address, int slots);

/// The classic `add` and `delete` lock at the memcached at HOST:PORT, polled every 2.5 to 5 ms.
std::unique_ptr<Side> memcached_add_side(const std::string& address);

/// `pg_advisory_lock` on a connection of its own. Defined only with libpqxx.
std::unique_ptr<Side> advisory_side(const std::string& connection_string);

/// All sides that can run: memcachedlock at the address `memcached`, and the
/// peers whose addresses are in the environment: REDIS_SOCKET, a path; POSTGRES, a connection
/// string; ETCD, a URL.
std::vector<NamedSide> all_sides(const std::string& memcached);
