// The first requests of several operations of event loops, which share their round trips.
#pragma once

#include <vector>

#include "../entry/contender.hpp"
#include "../lease/releasing.hpp"

namespace memcachedlock::detail {

/// Collects acquires and releases of one key each, at one server. After send(), the next step of
/// each operation acts on its answer.
///
/// Used by the background thread of that server.
class SharedRequests {
 public:
  explicit SharedRequests(Server& server) : server_(server) {}

  /// `due` is since when the operation has waited for the thread. An operation that does not fit is
  /// left out, and makes its request itself. Throws std::bad_alloc.
  void add(Contender& contender, Clock::time_point due);
  void add(Releasing& releasing, Clock::time_point due);
  void send() noexcept;

 private:
  Server& server_;
  std::vector<Contender*> acquires_;
  std::vector<Releasing*> releases_;
  Clock::time_point last_due_{};
};

}  // namespace memcachedlock::detail
