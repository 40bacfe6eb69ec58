#include "caller.hpp"

#include <algorithm>
#include <chrono>
#include <mutex>
#include <utility>

#include "simulation/event_loop.hpp"
#include "simulator/random.hpp"

namespace behavior::load {

namespace {

constexpr sim::Time lease_check_interval = 100ms;
/// Without this backoff, a call that fails immediately would be repeated in a busy loop.
constexpr sim::Time pause_after_error = 500ms;

sim::Time random_time_below(sim::Time limit) {
  return sim::Time(sim::below(static_cast<std::uint64_t>(limit.count())));
}

}  // namespace

Caller::Caller(GroupState& state, int number)
    : state_(state), group_(state.group), number_(number) {}

void Caller::run(const mcl::MemcachedClient& client) {
  sim::sleep(group_.ramp_up * (number_ % group_.threads + 1) / group_.threads);
  for (;;) {
    const auto choice = group_.shared_keys == 0
                            ? static_cast<std::uint64_t>(number_)
                            : sim::below(static_cast<std::uint64_t>(group_.shared_keys));
    keys_ = keys_named(fmt::format("{}/{}", group_.key_prefix, choice), group_.keys_per_call);
    has_failed_ = false;
    waiting_since_ = sim::now();
    try {
      call(client);
    } catch (const mcl::Error& error) {
      end_wait();
      count_error(class_of(error));
    }
    if (!has_failed_ && is_measured()) ++state_.tally.completed_calls;
    sim::sleep(has_failed_ ? pause_after_error : 0s);
    sim::sleep(random_time_below(2 * group_.pause));
  }
}

void Caller::end_wait() {
  const std::optional<sim::Time> since = std::exchange(waiting_since_, std::nullopt);
  if (since && is_measured() && !state_.tally.only_holds)
    state_.tally.latencies.push_back(sim::now() - *since);
}

void Caller::hold(auto&& lock) {
  const auto time_out = [this] {
    end_wait();
    count_error("TimedOut");
  };
  if (group_.api == Api::async_lock) {
    if (!event_loop::acquire(lock, group_.deadline).get()) return time_out();
    work(lock.lease());
    (void)event_loop::release(lock).get();
    return;
  }

  if (!group_.deadline) {
    lock.lock();
  } else if (!lock.try_lock_for(*group_.deadline)) {
    return time_out();
  }
  const std::lock_guard held(lock, std::adopt_lock);
  work(lock.lease());
}

void Caller::call_wrapper(const auto& wrapper) const {
  if (!group_.deadline) return wrapper();
  wrapper.with_deadline(std::chrono::steady_clock::now() + *group_.deadline)();
}

void Caller::call(const mcl::MemcachedClient& client) {
  const auto plain_body = [this] { work(std::nullopt); };
  const auto body_with_lease = [this](const mcl::Lease& lease) { work(lease); };
  const auto with_lock = [&] {
    call_wrapper(mcl::with_lock(client, keys_.front(), body_with_lease, group_.options));
  };
  const auto with_zlock = [&](const auto& body) {
    const mcl::ZLockOptions options{.timeout = group_.options.timeout,
                                    .max_wait = group_.options.max_wait};
    call_wrapper(mcl::with_zlock<Conflict>(client, keys_.front(), body, options));
  };
  const auto outer_key = [this] { return fmt::format("{}/outer/{}", group_.name, number_); };

  switch (group_.api) {
    case Api::lock:
    case Api::async_lock:
      if (keys_.size() == 1) return hold(mcl::Lock(client, keys_.front(), group_.options));
      return hold(mcl::LockSet(client, keys_, group_.options));
    case Api::with_lock:
      return with_lock();
    case Api::with_zlock:
      return with_zlock(plain_body);
    case Api::zlock_lease:
      return with_zlock(body_with_lease);
    case Api::nested_lock:
      return mcl::with_lock(client, outer_key, with_lock, group_.options)();
    case Api::nested_zlock:
      return mcl::with_zlock<Conflict>(client, outer_key, [&] { with_zlock(plain_body); })();
  }
}

void Caller::work(const std::optional<mcl::Lease>& lease) {
  end_wait();
  // Two calls have either the same keys or none in common, so one key stands for all.
  Holders& holders = state_.holders[keys_.front()];
  const bool is_writer = group_.options.mode != mcl::Mode::shared;
  const bool overlaps =
      is_writer ? std::cmp_greater_equal(holders.all, group_.options.slots) : holders.writers > 0;
  if (overlaps) ++state_.tally.overlaps;

  ++holders.all;
  if (is_writer) ++holders.writers;
  const sim::Time length = group_.work + random_time_below(group_.extra_work);
  if (lease) {
    watch(*lease, length);
  } else {
    sim::sleep(length);
  }
  --holders.all;
  if (is_writer) --holders.writers;
}

/// Works like a careful application, which stops when it has lost its lock.
void Caller::watch(const mcl::Lease& lease, sim::Time length) {
  std::optional<sim::Time>& least = state_.tally.least_lease_left;
  for (sim::Time rest = length;;) {
    const sim::Time left = lease.remaining();
    least = std::min(least.value_or(left), left);
    if (left == 0s) return count_error("LeaseLost");
    if (rest == 0s) return;
    const sim::Time step = std::min(rest, lease_check_interval);
    sim::sleep(step);
    rest -= step;
  }
}

void Caller::count_error(std::string name) {
  if (!std::exchange(has_failed_, true)) ++state_.tally.errors;
  state_.tally.error_names.insert(std::move(name));
}

}  // namespace behavior::load
