#include "named_owner.hpp"

#include <fmt/format.h>

#include <span>
#include <utility>

#include "../server/metadata_store.hpp"
#include "lock_item.hpp"

namespace memcachedlock::detail {

namespace {

/// Proposes a fencing token for a named owner. All processes that share the owner use the first
/// token that any of them writes (PROTOCOL.md, "Rules of fencing tokens").
std::optional<Response> propose_fencing_token(PendingEntry& entry, const HomeServers& home_servers,
                                              const Snapshot& snapshot) {
  if (!snapshot.was_metadata_requested) return entry.writer().read_with_metadata();
  const RoutedLock& lock = entry.lock();
  const Admission admission = lock.admit(snapshot, RestartGuard::off);
  if (admission.cache_generation.incarnation != snapshot.incarnation) {
    throw Unavailable(fmt::format("{} was restarted while a command was in flight; try again",
                                  lock.server().name()),
                      lock->key.text(), lock.server().name());
  }

  // If the lock must be held at another server too, the fencing token comes from there.
  const auto& versioned_metadata = snapshot.metadata;
  if (versioned_metadata && (home_servers.needs_other_server(*versioned_metadata) ||
                             home_servers.is_server_pair_outdated(*versioned_metadata)))
    return std::nullopt;

  // Another client may since have held the lock with a higher token, even with a higher floor. A
  // member that joins this entry must then propose a token itself.
  if (home_servers.has_lease_at_first_server_expired()) return std::nullopt;

  std::string log_op;
  append_fence_op(log_op, entry.id(),
                  home_servers.inherited_token_or(
                      {home_servers.fencing_epoch(admission), snapshot.lock->cas.id}));
  return entry.append(std::move(log_op));
}

}  // namespace

std::optional<Response> finish_named_owner_acquire(PendingEntry& entry,
                                                   const HomeServers& home_servers,
                                                   const Record& record, const Snapshot& snapshot) {
  const Entry& our_entry = *record.find(entry.id());
  // A fencing token needs the epoch of a cache generation.
  if (!our_entry.fence && CacheGeneration::of(snapshot).is_known())
    return propose_fencing_token(entry, home_servers, snapshot);

  // A reservation keeps the lock for an owner that is not using it. The owner holds the lock again
  // now, so remove its reservations.
  std::string log_ops;
  for (const Entry& holder : std::span(record.entries).first(record.holders())) {
    const bool has_same_owner =
        holder.owner() == our_entry.owner() && holder.capacity == our_entry.capacity;
    if (holder.reserved && has_same_owner)
      append_removal_op(log_ops, holder.acquisition_id, holder.count);
  }
  if (log_ops.empty()) return std::nullopt;
  return entry.append(std::move(log_ops));
}

bool copy_token_to_first_server(Granted& first, Granted& second) try {
  const FencingToken token = second.named_owner_token();
  if (!token || first.named_owner_token() || !first.lock->options.owner.is_named()) return true;

  RecordWrite write{.key = &first.lock->key, .command = Command::append};
  append_fence_op(write.log_ops, first.acquisition_id, token);
  const Snapshot snapshot = first.lock.server().records().write_and_read(write);
  auto record = parse_record(snapshot.lock);
  if (!record || !record->holds(first.acquisition_id) || snapshot.incarnation != first.incarnation)
    return false;
  if (snapshot.lock->cas.id == first.cas.id)
    throw_out_of_memory(first.lock.server(), first.lock->key);
  first.record = *std::move(record);
  first.cas = snapshot.lock->cas;
  return first.named_owner_token() == token;
} catch (const std::exception&) {
  second.remove_async();
  throw;
}

}  // namespace memcachedlock::detail
