#include "deadlock_watch.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <utility>

#include "../base/event_buffer.hpp"
#include "../base/parallel.hpp"
#include "../entry/lock_item.hpp"
#include "../platform/thread_guards.hpp"
#include "../wire/marker.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

// Most waits finish before the first check, so deadlock detection costs them no request.
constexpr std::chrono::milliseconds first_deadlock_check{100};
constexpr std::chrono::seconds longest_deadlock_check_pause{1};
// A wait edge must survive until a late check refreshes it, even though memcached may expire it up
// to a second early.
constexpr std::time_t wait_edge_ttl_seconds = 4;
constexpr std::size_t max_cycle_length = 64;

}  // namespace

DeadlockWatch::DeadlockWatch(SharedSpec wanted, std::span<const KeyHold> acquired_keys)
    : wanted_(std::move(wanted)) {
  for (const auto& lease : own_leases()) add(lease);
  for (const KeyHold& key : acquired_keys) {
    if (key.kind == KeyHold::Kind::acquired) add(key.lease);
  }
  if (!held_.empty()) next_check_ = started_ + first_deadlock_check;
}

DeadlockWatch::~DeadlockWatch() {
  // In a forked child, the wait edges belong to the parent.
  if (generation_ != process_generation()) return;
  try {
    send(EdgeChange::remove);
  } catch (const std::exception&) {
    // The request failed or memory ran out. The edges expire on their own.
  }
}

/// Other clients resolve a wait edge with their own server list and prefix, so only locks that
/// share both with the wanted lock get an edge. Majority locks get none, because a fail-open lock
/// never waits for one.
void DeadlockWatch::add(const std::shared_ptr<KeyLease>& lease) {
  const Cluster& cluster = *lease->spec().cluster;
  const bool is_same_namespace =
      cluster.name() == wanted_->cluster->name() && cluster.options().prefix == prefix();
  if (is_same_namespace && !lease->spec().is_majority())
    held_.push_back({std::static_pointer_cast<SingleLease>(lease)});
}

std::optional<std::string> DeadlockWatch::check() {
  const auto now = Clock::now();
  if (now < next_check_) return std::nullopt;
  next_check_ = now + std::min<Clock::duration>(now - started_, longest_deadlock_check_pause);
  // A forked child holds no locks, so it cannot be part of a cycle.
  if (generation_ != process_generation()) return std::nullopt;

  const NoCancellation no_cancellation;
  const EventBuffer buffer;
  try {
    // Write our edges before reading the others, so that at least the last thread to join a cycle
    // sees all of its edges.
    send(EdgeChange::write);
    // The edges are not read atomically, so a single pass may combine waits that never overlapped.
    // A cycle therefore counts only if two consecutive passes find it.
    const std::vector<Link> cycle = find_cycle();
    if (cycle.empty() || cycle != find_cycle()) return std::nullopt;
    return describe(cycle);
  } catch (const Error&) {
    // Keep waiting. If the wanted key's own server is failing, the acquire will notice that itself.
    return std::nullopt;
  }
}

void DeadlockWatch::send(EdgeChange change) {
  GroupedBy<Server, Held*> by_home;
  for (Held& held_lock : held_) {
    if (change == EdgeChange::write || held_lock.edge_cas)
      group_of(home_of(held_lock.lease->spec().key), by_home).push_back(&held_lock);
  }
  if (by_home.empty()) return;

  const NoCancellation no_cancellation;
  const auto breaker_scope = wanted_->breaker_scope();
  for (auto& group : by_home) {
    for_each_chunk(group.second, Server::max_locks,
                   [&](std::span<Held*> chunk) { send(change, *group.first, chunk); });
  }
}

/// Reusing a CAS id from before a server restart is safe here, because no other thread writes these
/// items.
void DeadlockWatch::send(EdgeChange change, Server& server, std::span<Held* const> locks) {
  std::vector<std::string> names;
  for (const Held* held_lock : locks)
    names.push_back(wait_edge_name(prefix(), held_lock->lease->acquisition_id()));

  std::vector<Connection::Write> writes;
  for (std::size_t index = 0; index < locks.size(); ++index) {
    const std::optional<Cas>& stored = locks[index]->edge_cas;
    const auto command = change == EdgeChange::remove ? Server::Command::remove
                         : stored                     ? Server::Command::cas
                                                      : Server::Command::add;
    writes.push_back({.key = names[index],
                      .command = command,
                      .value = WaitEdge{wanted_->key.item()}.encode(),
                      .expiry = wait_edge_ttl_seconds,
                      .cas = stored.value_or(Cas{})});
  }

  const auto found = server.exchange_items(writes, wanted_->key.text());
  for (std::size_t index = 0; index < locks.size(); ++index)
    locks[index]->edge_cas =
        found[index].lock ? std::optional(found[index].lock->cas) : std::nullopt;
}

std::vector<DeadlockWatch::Link> DeadlockWatch::find_cycle() const {
  std::vector<Link> path;
  for (Key lock = wanted_->key; path.size() < max_cycle_length;) {
    const std::vector<std::string> holders = holders_of(lock);
    const auto own_holder =
        std::ranges::find_if(holders, [&](const auto& id) { return find_held(id); });
    if (own_holder != holders.end()) {
      // A thread that waits for its own lock is a usage error, which has a separate warning.
      if (path.empty()) break;
      path.push_back({std::move(lock), *own_holder});
      return path;
    }

    auto waiting = first_waiting_holder(lock, holders);
    if (!waiting) break;  // No holder is waiting, so the lock will eventually be released.
    Link link{std::exchange(lock, std::move(waiting->second)), std::move(waiting->first)};
    // This cycle does not include the calling thread, so the threads in it must break it.
    if (std::ranges::find(path, link) != path.end()) break;
    path.push_back(std::move(link));
  }
  return {};
}

std::vector<std::string> DeadlockWatch::holders_of(const Key& lock) const {
  const auto record = parse_record(home_of(lock).read_lock(lock).lock);
  if (!record) return {};
  std::vector<std::string> holders;
  for (const Entry& entry : std::span(record->entries).first(record->holders()))
    holders.push_back(entry.acquisition_id);
  return holders;
}

std::optional<std::pair<std::string, Key>> DeadlockWatch::first_waiting_holder(
    const Key& lock, std::span<const std::string> holders) const {
  std::vector<std::string> names;
  for (const std::string& holder : holders.first(std::min(holders.size(), Server::max_locks)))
    names.push_back(wait_edge_name(prefix(), holder));
  if (names.empty()) return std::nullopt;

  std::vector<Connection::Write> reads;
  for (const std::string& name : names) reads.push_back({.key = name});
  const auto found = home_of(lock).exchange_items(reads, wanted_->key.text());

  for (std::size_t index = 0; index < found.size(); ++index) {
    const auto edge = found[index].lock ? WaitEdge::parse(found[index].lock->value) : std::nullopt;
    if (auto next = edge ? Key::from_item(prefix(), edge->item) : std::nullopt)
      return std::pair(holders[index], *std::move(next));
  }
  return std::nullopt;
}

const DeadlockWatch::Held* DeadlockWatch::find_held(const std::string& acquisition_id) const {
  const auto found = std::ranges::find_if(held_, [&](const Held& held_lock) {
    return held_lock.lease->acquisition_id() == acquisition_id && held_lock.lease->is_held();
  });
  return found != held_.end() ? &*found : nullptr;
}

std::string DeadlockWatch::describe(std::span<const Link> cycle) const {
  std::string text = "this thread waits for ";
  for (const Link& link : cycle.first(cycle.size() - 1))
    text += fmt::format("\"{}\", whose holder waits for ", link.lock.text());
  // A wait edge stores only the item name, which may be a digest of the key, so prefer the key from
  // our own lease.
  const Held* const held = find_held(cycle.back().holder);
  const Key& last = held != nullptr ? held->lease->spec().key : cycle.back().lock;
  return text + fmt::format("\"{}\", which this thread holds", last.text());
}

}  // namespace memcachedlock::detail
