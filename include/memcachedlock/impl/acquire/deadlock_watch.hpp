// Deadlock detection: finds out whether a thread is waiting for a lock whose holder is, directly or
// indirectly, waiting for that thread. Renewed leases do not expire, so such a wait would never
// end.
//
// While a thread waits without a timeout, a background task writes a *wait edge* for each lock that
// the thread holds, which names the awaited record. The task then follows the edges of that
// record's holders (wait_graph.hpp). If a path leads back to one of the thread's own locks, the
// thread leaves the queue. A fail-open call then runs unlocked, and a fail-closed call throws
// WouldDeadlock. Edges never grant a lock, so a lost edge costs only time.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "key_acquire.hpp"

namespace memcachedlock::detail {

class DeadlockDetector;
struct WatchedWait;

/// Checks one wait of the calling thread for deadlock. A background task sends the requests for all
/// such waits together, so that neither their number nor the number of held locks delays an
/// acquire.
class DeadlockWatch {
 public:
  /// `acquired_keys` lists the keys that the same multi-key acquire already holds. `wake` is called
  /// in another thread when a deadlock has been found.
  DeadlockWatch(SharedSpec wanted_lock, std::span<const KeyHold> acquired_keys,
                const std::function<void()>& wake);
  ~DeadlockWatch();
  DeadlockWatch(const DeadlockWatch&) = delete;
  DeadlockWatch& operator=(const DeadlockWatch&) = delete;

  /// Returns when check() is due even without a call of `wake`, or time_point::max().
  [[nodiscard]] Clock::time_point next_check() const noexcept { return starts_at_; }
  /// Starts the background checks once they are due. If they have found a deadlock, returns a
  /// description of the cycle that names its keys.
  [[nodiscard]] std::optional<std::string> check();

 private:
  const unsigned process_generation_ = process_generation();
  Clock::time_point starts_at_ = Clock::time_point::max();
  std::shared_ptr<WatchedWait> wait_;           // Null if the thread holds no lock.
  std::shared_ptr<DeadlockDetector> detector_;  // Null until the checks have started.
};

}  // namespace memcachedlock::detail
