// Finds out whether a thread waits for a lock whose holder, in the end, waits for that thread.
// See PROTOCOL.md, "Rules of deadlocks".
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "../lease/single_lease.hpp"
#include "key_acquire.hpp"

namespace memcachedlock::detail {

/// Watches one wait of the calling thread. From the first check to the destructor, wait marks tell
/// other threads that the holder of this thread's locks waits for that key.
class DeadlockWatch {
 public:
  /// `earlier` are the keys that the same acquire has got so far. Makes no request.
  DeadlockWatch(SharedSpec wanted, std::span<const KeyHold> earlier);
  /// Removes the marks by a request. Those that it can't remove expire.
  ~DeadlockWatch();
  DeadlockWatch(const DeadlockWatch&) = delete;
  DeadlockWatch& operator=(const DeadlockWatch&) = delete;

  /// Returns when check() is due. That is never, if the thread holds no lock.
  [[nodiscard]] Clock::time_point next_check() const noexcept { return next_check_; }
  /// Renews the marks, and follows those of others. If they lead back to this thread, returns a
  /// text that names the keys on the way.
  [[nodiscard]] std::optional<std::string> check();

 private:
  /// A lock that this thread holds.
  struct Held {
    std::shared_ptr<SingleLease> lease;
    std::optional<Cas> edge_cas = {};  ///< nothing if no mark is known to be stored
  };
  /// A lock on the way, and the holder through which the way goes on.
  struct Link {
    Key lock;
    std::string holder;

    bool operator==(const Link& other) const { return holder == other.holder; }
  };
  enum class EdgeChange { write, remove };

  void add(const std::shared_ptr<KeyLease>& lease);
  void send(EdgeChange change);
  void send(EdgeChange change, Server& server, std::span<Held* const> locks);
  /// Returns the way from the wanted lock, through other threads, to a lock of this thread. It is
  /// empty if there is none.
  [[nodiscard]] std::vector<Link> find_cycle() const;
  [[nodiscard]] std::vector<std::string> holders_of(const Key& lock) const;
  /// Returns the first of these holders that has a mark, with the lock that the mark names.
  [[nodiscard]] std::optional<std::pair<std::string, Key>> first_waiting(
      const Key& lock, std::span<const std::string> holders) const;
  [[nodiscard]] const Held* own(const std::string& acquisition_id) const;
  [[nodiscard]] std::string describe(std::span<const Link> cycle) const;

  [[nodiscard]] const std::string& prefix() const { return wanted_->cluster->options().prefix; }
  [[nodiscard]] Server& home_of(const Key& lock) const { return wanted_->cluster->server_of(lock); }

  const SharedSpec wanted_;
  const unsigned generation_ = process_generation();
  const Clock::time_point began_ = Clock::now();
  Clock::time_point next_check_ = Clock::time_point::max();
  std::vector<Held> held_;
};

}  // namespace memcachedlock::detail
