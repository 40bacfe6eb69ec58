// World: the servers, processes and locks of one cell.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <variant>
#include <vector>

#include "application.hpp"
#include "catalog.hpp"
#include "proxy.hpp"
#include "simulator/process.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/server.hpp"

namespace behavior {

using namespace std::chrono_literals;

constexpr sim::Time round_trip = 10ms;
constexpr sim::Time slow_round_trip = 21 * round_trip;
constexpr sim::Time network_timeout = 1s;

/// The key that the call `nested` locks first.
constexpr const char* outer_key = "outer/001";

/// One key has the public class of its kind, and several keys have a LockSet.
using AnyLock = std::variant<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>, mcl::LockSet>;

/// The measured process is the one that constructs the World.
class World {
 public:
  /// Starts servers whose restart guards have ended, and connects `client` to them.
  explicit World(const Kind& lock_kind);

  /// Chooses the keys of each lock object. The first and last key have server 1 as their home.
  void choose_keys(int size, int lock_objects);
  [[nodiscard]] const Keys& keys() const { return key_sets_.front(); }
  [[nodiscard]] Keys all_keys() const;

  [[nodiscard]] mcl::MemcachedClient new_client(
      std::shared_ptr<Warnings> observer = std::make_shared<Warnings>()) const;
  [[nodiscard]] AnyLock make_lock(const Keys& lock_keys) const;
  /// Returns the lock objects, which are constructed at the first call.
  std::deque<AnyLock>& locks();
  /// Calls `action` with the first lock object.
  template <class Action>
  auto with_lock_object(const Action& action) {
    return std::visit(action, locks().front());
  }
  void acquire_all();
  void destroy_locks() { locks_.clear(); }

  /// Returns the options of an exclusive lock that competes with the measured one.
  [[nodiscard]] mcl::LockOptions writer() const {
    return {.renew = false, .majority = kind.options.majority};
  }
  /// Starts another process, which holds the keys from the return of this function for `time`.
  sim::Process& hold_elsewhere(const Keys& held, const mcl::LockOptions& with, sim::Time time);
  /// Like hold_elsewhere(), for another thread of the measured process.
  void hold_in_thread(const Keys& held, const mcl::LockOptions& with, sim::Time time);
  /// Runs `main` in another process.
  void run_elsewhere(std::function<void()> main) { processes_.emplace_back(std::move(main)); }
  /// Makes another process or thread wait for the last key.
  void wait_elsewhere(mcl::Mode mode);
  void wait_in_thread();
  /// Waits until those processes and threads have finished.
  void join_others();

  /// Takes this long, and calls `halfway_through_work` once in the middle.
  void work_for(sim::Time time);

  void end_faults();
  /// Returns how many keys have an unexpired entry of the measured process on any server.
  [[nodiscard]] int count_locked_keys() const;

  const Kind& kind;
  mcl::LockOptions options;
  /// The servers of the list, followed by a spare one.
  std::deque<sim::Server> servers;
  std::optional<Proxy> proxy;
  long commands = 0;  ///< The number of commands that the servers have executed.
  const std::string server_list;
  const std::shared_ptr<Warnings> warnings = std::make_shared<Warnings>();
  mcl::MemcachedClient client;
  std::function<void()> halfway_through_work;
  /// When the last waiter got its key, and the timeouts that it had waited for by then.
  std::optional<sim::Time> handed_over_at;
  std::set<sim::SocketTimeout> waiter_timeouts;

 private:
  std::string start_servers();
  void wait_for_last_key(const mcl::MemcachedClient& by, mcl::Mode mode);

  std::vector<Keys> key_sets_;
  std::deque<AnyLock> locks_;
  std::deque<sim::Process> processes_;
  std::vector<std::jthread> threads_;
};

}  // namespace behavior
