#include "node_failures.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <utility>

#include "../net/socket.hpp"
#include "../platform/server_threads.hpp"
#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// These three limit the rate of probes.
constexpr std::size_t max_items_per_probe = 1'024;
constexpr milliseconds pause_between_node_probes{20};
constexpr milliseconds failed_item_probe_interval{250};

// How long a failure counts if no probe or request repeats it.
constexpr milliseconds node_failure_lifetime{1'000};

}  // namespace

/// Tests items for as long as a node is failing. The commands are pipelined, so that they share the
/// timeouts of a hung node. This needs a raw socket, because libmemcached closes its
/// connection at the first error.
class NodeFailures::Probe final : public Scheduler::Task {
 public:
  explicit Probe(std::weak_ptr<NodeFailures> owner) : owner_(std::move(owner)) {}

  /// Renewals wait for the probe.
  [[nodiscard]] bool protects_lease() const noexcept override { return true; }

  std::optional<Scheduler::Times> run(milliseconds /*time_limit*/) override {
    const auto owner = owner_.lock();
    if (!owner) return std::nullopt;
    State& state = owner->state_.get();
    std::set<std::string> items;
    std::string last_failed_item;
    {
      const MutexLock lock(state.mutex);
      if (!owner->is_any_recent()) {
        state.forget_all();
        return std::nullopt;
      }
      items.swap(state.items_to_probe);
      last_failed_item = state.last_failed_item;
    }
    if (!items.empty()) test(*owner, items);

    // Keep testing one failed item, so that the failure ends only when the node has recovered.
    if (!last_failed_item.empty()) owner->look_up_and_probe(last_failed_item);
    return Scheduler::Times::low_priority(Clock::now() + pause_between_node_probes);
  }

 private:
  void test(NodeFailures& owner, const std::set<std::string>& items) try {
    // A `cas` with an id that no item has changes nothing, and its response is a single line.
    constexpr std::uint64_t unused_cas_id = 1ULL << 62U;
    std::string commands;
    for (const std::string& item : items)
      commands += fmt::format("cas {} 0 1 0 {}\r\n\r\n", item, unused_cas_id);
    if (!socket_) socket_.emplace(owner.proxy_, owner.tls_, owner.connect_timeout_);
    socket_->send(commands, Clock::now() + owner.operation_timeout_);

    std::string responses;
    // Pipelined responses arrive together, so an error counts as slow if any wait before it was.
    Clock::duration latency{};
    bool has_error = false;
    for (const std::string& item : items) {
      const auto began = Clock::now();
      while (!responses.contains('\n')) {
        if (Scheduler::is_this_thread_stopping() ||
            !socket_->receive(responses, began + owner.operation_timeout_))
          return socket_.reset();
      }
      latency = std::max(latency, Clock::now() - began);
      // A node that has no room for the probe's empty value may still be able to renew locks.
      if (responses.starts_with("SERVER_ERROR") &&
          !responses.starts_with("SERVER_ERROR out of memory")) {
        owner.note_failure(latency);
        owner.note_failed_items({&item, 1}, latency);
        has_error = true;
      } else {
        owner.note_healthy_item(item);
      }
      responses.erase(0, responses.find('\n') + 1);
    }
    if (!has_error) return;
    const auto now = Clock::now();
    owner.fails_fast_until_.store(owner.is_slow(latency)
                                      ? std::min(now, owner.fails_fast_until_.load())
                                      : now + node_failure_lifetime);
  } catch (const std::exception&) {
    socket_.reset();  // The remaining items are probed when they are next needed.
  }

  const std::weak_ptr<NodeFailures> owner_;
  std::optional<RawSocket> socket_;
};

NodeFailures::NodeFailures(ServerAddress proxy, const ClientOptions& options)
    : proxy_(std::move(proxy)),
      tls_(tls_options_for(proxy_, options)),
      connect_timeout_(options.connect_timeout),
      operation_timeout_(options.operation_timeout) {}

// Decisions

/// The keys of a dead node fail quickly, so only a hung node justifies skipping a fail-closed
/// acquire or a key that may be healthy.
bool NodeFailures::skips_acquire(const std::string& item, bool is_fail_open) noexcept {
  if (!is_any_recent()) return false;
  const auto [health, noted_at] = look_up_and_probe(item);
  const auto now = Clock::now();
  const bool is_node_hung = now < hung_until_.load();
  if (is_fail_open && is_node_hung) return health != Health::healthy;
  const bool has_just_failed = health == Health::failed && now < noted_at + node_failure_lifetime;
  return has_just_failed && (is_fail_open || is_node_hung);
}

NodeFailures::Verdict NodeFailures::decide_background_request(const std::string& item,
                                                              Clock::time_point needed_by,
                                                              bool should_retest) noexcept {
  if (!is_any_recent()) return Verdict::send;
  const Health health = look_up_and_probe(item, should_retest).health;
  if (health == Health::failed) return Verdict::node_has_failed;
  const bool is_too_late_to_probe =
      health == Health::unknown && needed_by < Clock::now() + operation_timeout_;
  return health == Health::healthy || is_too_late_to_probe ? Verdict::send
                                                           : Verdict::wait_for_probe;
}

NodeFailures::ItemState NodeFailures::look_up_and_probe(const std::string& item,
                                                        bool should_retest) noexcept try {
  State& state = state_.get();
  const MutexLock lock(state.mutex);
  if (state.probe.expired()) {
    const auto probe = std::make_shared<Probe>(weak_from_this());
    shared_by_name<ServerThreads>(proxy_.to_string())
        ->watching->schedule(probe, Scheduler::Times::low_priority(Clock::now()));
    state.probe = probe;
  }

  const ItemState found = state.find(item);
  const bool is_retest_due = (should_retest || found.noted_at < state.last_recovery_at) &&
                             Clock::now() >= found.noted_at + failed_item_probe_interval;
  const bool is_up_to_date =
      found.health == Health::healthy || (found.health == Health::failed && !is_retest_due);
  if (!is_up_to_date && state.items_to_probe.size() < max_items_per_probe)
    state.items_to_probe.insert(item);
  return found;
} catch (const std::exception&) {
  return {Health::healthy};  // Without memory or a thread, the request itself must test the item.
}

// Observations

bool NodeFailures::is_slow(Clock::duration latency) const noexcept {
  constexpr milliseconds min_hang{40};
  return latency >= std::min(min_hang, operation_timeout_ / 4);
}

bool NodeFailures::needs_confirmation(Clock::duration latency) const noexcept {
  // The limit lies between the pauses under a CPU quota and the recommended timeout of a proxy.
  // Slower errors always count as a hang, because memcached's built-in proxy also fails quickly for
  // a while after a node has timed out.
  constexpr milliseconds max_pause{250};
  return is_slow(latency) && latency < max_pause &&
         Clock::now() - latency < fails_fast_until_.load();
}

void NodeFailures::note_failure(Clock::duration latency) noexcept {
  // Allow for the time that the next probe takes to fail.
  const auto until = Clock::now() + node_failure_lifetime + 2 * latency;
  failing_until_.store(std::max(until, failing_until_.load()));
  if (is_slow(latency) && !needs_confirmation(latency)) hung_until_.store(until);
}

void NodeFailures::note_failed_items(std::span<const std::string> items,
                                     Clock::duration latency) noexcept try {
  const bool is_conclusive = items.size() == 1 && !needs_confirmation(latency);
  State& state = state_.get();
  {
    const MutexLock lock(state.mutex);
    const auto is_healthy = [&](const std::string& item) {
      state.mutex.assert_held();
      return state.find(item).health == Health::healthy;
    };
    // If no item explains the failure, another node has failed, which may store any of the items.
    if (std::ranges::all_of(items, is_healthy)) state.forget_all();
    for (const std::string& item : items) {
      if (!is_healthy(item)) state.set(item, is_conclusive ? Health::failed : Health::suspect);
    }
    state.last_failed_item = items.front();
  }
  for (const std::string& item : items) look_up_and_probe(item);
} catch (const std::bad_alloc&) {  // The items keep their previous state.
}

void NodeFailures::note_healthy_item(const std::string& item) noexcept try {
  State& state = state_.get();
  const MutexLock lock(state.mutex);
  if (state.find(item).health == Health::failed) state.last_recovery_at = Clock::now();
  state.set(item, Health::healthy);
} catch (const std::bad_alloc&) {  // The item keeps its previous state.
}

NodeFailures::ItemState NodeFailures::State::find(const std::string& item) const {
  const std::size_t hash = std::hash<std::string>{}(item);
  if (newer.contains(hash)) return newer.at(hash);
  return older.contains(hash) ? older.at(hash) : ItemState{};
}

void NodeFailures::State::set(const std::string& item, Health health) {
  if (newer.size() == max_remembered_items / 2) older = std::exchange(newer, {});
  newer[std::hash<std::string>{}(item)] = {health, Clock::now()};
  items_to_probe.erase(item);
}

void NodeFailures::State::forget_all() {
  newer.clear();
  older.clear();
}

}  // namespace memcachedlock::detail
