// The calls whose behavior the table records.
#include <fmt/format.h>

#include <future>
#include <memcachedlock/transaction.hpp>

#include "event_loop.hpp"
#include "simulator/random.hpp"
#include "world.hpp"

namespace behavior {

namespace {

using mcl::LockType;
using Work = std::function<std::string()>;

constexpr sim::Time work_time = 20ms;

bool is_reentrant(const Kind& kind) { return kind.type != LockType::lock; }
bool is_zlock(const Kind& kind) { return kind.type == LockType::zlock; }
bool is_plain_writer(const Kind& kind) {
  return kind.type == LockType::lock && kind.options.mode == mcl::Mode::exclusive &&
         !kind.options.renew;
}
bool is_renewed(const Kind& kind) { return kind.options.renew; }

std::string name_of(mcl::Release result) {
  if (result == mcl::Release::released) return "released";
  return result == mcl::Release::lost ? "lost" : "unavailable";
}

/// Turns a function of the first lock object into a call.
template <class Action>
auto on_lock(Action action) {
  return [action](World& world) -> std::string {
    return world.with_lock_object([&](auto& lock) -> std::string { return action(lock); });
  };
}

/// The same for a function that returns whether it has acquired the lock.
template <class Acquire>
auto on_acquire(Acquire acquire) {
  return on_lock([acquire](auto& lock) {
    if (!acquire(lock)) return "false";
    return lock.owns_lock() ? "held" : "unlocked";
  });
}

Work work_in(World& world) {
  return [&world] { return world.work_for(work_time), "ran"; };
}

mcl::ZLockOptions zlock_options(const World& world) {
  return {.timeout = world.options.timeout, .max_wait = world.options.max_wait};
}

/// Calls `body` through the wrapper of the world's kind.
std::string call_wrapped(World& world, const Keys& keys, const Work& body) {
  const auto call = [&](const auto& key_fn) {
    if (is_zlock(world.kind))
      return mcl::with_zlock<Conflict>(world.client, key_fn, body, zlock_options(world))();
    if (is_reentrant(world.kind))
      return mcl::with_rlock(world.client, key_fn, body, world.options)();
    return mcl::with_lock(world.client, key_fn, body, world.options)();
  };
  return keys.size() == 1 ? call([&] { return keys.front(); }) : call([&] { return keys; });
}

std::string call_nested(World& world) {
  return call_wrapped(world, {outer_key},
                      [&] { return call_wrapped(world, world.keys(), work_in(world)); });
}

std::string call_wrapper(World& world) { return call_wrapped(world, world.keys(), work_in(world)); }

std::string call_rlock_inside(World& world) {
  const auto key_fn = [&] { return world.keys(); };
  return call_wrapped(world, world.keys(), [&] {
    return mcl::with_rlock(world.client, key_fn, work_in(world),
                           {.renew = false, .max_wait = world.options.max_wait})();
  });
}

/// The pause before a retry is random, and shifts everything that follows. A bound would hide most
/// changes to these calls, so they get the same pause with every seed instead.
void fix_retry_pause() { sim::seed_with(0); }

std::string conflict_once(World& world) {
  fix_retry_pause();
  int attempts = 0;
  return call_wrapped(world, world.keys(), [&] {
    world.work_for(work_time);
    if (++attempts == 1) throw Conflict();
    return fmt::format("ran_{}x", attempts);
  });
}

/// A transaction whose first commit conflicts.
struct Transaction {
  explicit Transaction(int& commit_count) : commits(commit_count) {}
  void commit() {
    if (++commits == 1) throw Conflict();
  }
  void abort() {}
  int& commits;
};

std::string run_outer_transaction(World& world) {
  using Locked = mcl::LockedTransaction<Transaction, Conflict>;
  fix_retry_pause();
  int commits = 0;
  int attempts = 0;
  mcl::run_transaction<Locked>(commits, [&](Locked& transaction) {
    ++attempts;
    mcl::ZLockOptions options = zlock_options(world);
    options.transaction = mcl::Transaction::outside;
    options.until_transaction_ends = [&](mcl::DeferredRelease lock) {
      transaction.keep(std::move(lock));
    };
    const auto key_fn = [&] { return world.keys(); };
    (void)mcl::with_zlock<Conflict>(world.client, key_fn, work_in(world), options)();
  });
  return fmt::format("ran_{}x", attempts);
}

std::string cancel_wait(World& world) {
  const std::stop_source source;
  std::promise<void> returned;
  const std::jthread timer([&] {
    if (returned.get_future().wait_for(55ms) == std::future_status::timeout) source.request_stop();
  });
  const std::shared_ptr<void> end_timer(nullptr, [&](void* /*null*/) { returned.set_value(); });
  return on_acquire([&](auto& lock) { return lock.lock(source.get_token()), true; })(world);
}

/// Runs a job with a minimum lock time, and tries to run it again at once. The second run happens
/// only if the first call has outlasted that time.
std::string run_job_twice(World& world) {
  world.options.at_least = 2s;
  int runs = 0;
  for (int attempt = 0; attempt < 2; ++attempt) {
    AnyLock job = world.make_lock(world.keys());
    runs += std::visit([](auto& lock) { return lock.try_lock(); }, job) ? 1 : 0;
  }
  return fmt::format("ran_{}x", runs);
}

/// Starts a worker, and destroys it as soon as it leads or fails, or after the wait timeout.
std::string elect_leader(World& world) {
  const auto lead = [](const std::stop_token& stop) {
    while (!stop.stop_requested()) sim::sleep(1ms);
  };
  const mcl::LockedWorker worker(
      world.client, world.keys().front(), lead,
      {.slots = world.options.slots, .majority = world.options.majority});
  for (const sim::Time end = sim::now() + world.options.max_wait; sim::now() < end;
       sim::sleep(1ms)) {
    if (worker.is_leader()) return "led";
    if (worker.status().state == mcl::WorkerState::failing) return "failing";
  }
  return "waiting";
}

std::string work_long(World& world) {
  world.work_for(12s);
  return world.with_lock_object([](auto& lock) { return lock.owns_lock() ? "held" : "lost"; });
}

std::string release_all_on_loop(World& world) {
  // The releases of several lock objects then queue for one thread per server.
  if (world.locks().size() > 1) mcl::set_thread_limit(1);
  std::vector<event_loop::Release> releases;
  for (AnyLock& any : world.locks())
    releases.push_back(std::visit([](auto& lock) { return event_loop::release(lock); }, any));
  mcl::Release worst = mcl::Release::released;
  for (event_loop::Release& release : releases) {
    if (const mcl::Release result = release.get(); result != mcl::Release::released) worst = result;
  }
  return name_of(worst);
}

}  // namespace

const std::vector<Call>& calls() {
  using enum Phase;
  const auto extended = [](bool is_held) { return is_held ? "extended" : "lost"; };
  static const std::vector<Call> all{
      {"lock", acquiring, on_acquire([](auto& lock) { return lock.lock(), true; })},
      {"try_lock", acquiring, on_acquire([](auto& lock) { return lock.try_lock(); })},
      {"try_205ms", acquiring, on_acquire([](auto& lock) { return lock.try_lock_for(205ms); })},
      {"async_lock", acquiring,
       on_acquire([](auto& lock) { return event_loop::acquire(lock, 5s).get(); })},
      {"cancel_55ms", acquiring, cancel_wait},
      {"wrapper", acquiring, call_wrapper},
      {"nested", acquiring, call_nested, is_reentrant},
      {"rlock_inside", acquiring, call_rlock_inside, is_zlock},
      {"conflict", acquiring, conflict_once, is_zlock},
      {"transaction", acquiring, run_outer_transaction, is_zlock},
      {"at_least", acquiring, run_job_twice, is_plain_writer},
      {"leader", acquiring, elect_leader, is_plain_writer, 1, 1},

      {"reenter", holding, call_wrapper, is_reentrant},
      {"work_12s", holding, work_long, is_renewed},
      {"extend", holding, on_lock([=](auto& lock) { return extended(lock.extend()); })},
      {"async_extend", holding,
       on_lock([=](auto& lock) { return extended(event_loop::extend(lock).get()); })},
      {"release", releasing, on_lock([](auto& lock) { return name_of(lock.release()); })},
      {"async_release", releasing, release_all_on_loop},
      {"async_rel_5", releasing, release_all_on_loop, {}, 5, 10},
      {"unlock", releasing, on_lock([](auto& lock) { return lock.unlock(), "done"; })},
      {"destroy_5",
       releasing,
       [](World& world) { return world.destroy_locks(), "done"; },
       {},
       5,
       40},
  };
  return all;
}

}  // namespace behavior
