#include "pending_entry.hpp"

#include <limits>

#include "../server/metadata_store.hpp"
#include "cleanup_queue.hpp"
#include "expired_entries.hpp"
#include "lock_item.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

namespace {

/// Records the length of the log, and whether there is room for another holder, as hints for this
/// process's next acquires of the key.
void update_key_stats(const Record& record, const RoutedLock& lock,
                      const std::string& acquisition_id) {
  const bool is_shared = lock->capacity != exclusive;
  // Extending the item's TTL needs a `cas`, which fails while other clients keep appending. So when
  // the item is about to expire, new acquires pause briefly to let that `cas` succeed.
  const bool expires_soon =
      is_shared && record.entries.size() > 1 && record.expiry != 0 &&
      record.expiry <= lock.server().clock().lease_end_time(lock->options.timeout);
  lock->stats.note_record_size(record);
  if (expires_soon) lock->stats.note_near_expiry();
  if (!is_shared) return;
  const std::size_t other_entry_count =
      record.entries.size() - (record.includes(acquisition_id) ? 1 : 0);
  const bool has_room = other_entry_count > 0 && record.entries.size() < max_record_entries &&
                        (record.has_room_for(lock->capacity) || record.holds(acquisition_id));
  lock->stats.note_whether_had_room(lock.item_hash(), has_room ? lock->capacity : 0);
}

}  // namespace

PendingEntry::~PendingEntry() {
  if (prefetch_result) dequeue_async();
  if (is_in_record) remove_queue_entry({lock(), writer.take_acquisition_id()});
}

void PendingEntry::forget() noexcept {
  prefetch_result.reset();
  last_contended_record.reset();
  queue_wait.end();
  writer.retire_acquisition_id();
  is_in_record = false;
}

void PendingEntry::dequeue_async() noexcept {
  const bool has_prefetch_succeeded = prefetch_result && !prefetch_result->error;
  bool may_entry_be_stored = is_in_record || writer.may_have_stored_entry();

  // If the prefetched record differs from the one that we sent, our `add` has probably failed.
  // Schedule a removal only if the record does contain our entry.
  if (has_prefetch_succeeded && !prefetch_result->response.snapshot.matches_sent_value) {
    try {
      const auto record = parse_record(prefetch_result->response.snapshot.lock);
      may_entry_be_stored = record && record->includes(writer.acquisition_id());
    } catch (const std::exception&) {  // out of memory; removing an absent entry is harmless
    }
  }

  if (may_entry_be_stored) {
    schedule_removal(lock(), writer.acquisition_id(),
                     is_in_record || has_prefetch_succeeded ? WasStored::yes : WasStored::maybe);
  }
  forget();
}

void PendingEntry::new_acquisition_id() {
  writer.new_acquisition_id();
  queue_wait.end();
  is_in_record = false;
}

void PendingEntry::withdraw(Response& response) {
  is_in_record = false;  // so that clean_up_after_error() does not keep the entry after an error
  if (const std::optional<Item>& item = response.snapshot.lock) {
    if (Record record = parse_response(response); record.includes(writer.acquisition_id()))
      remove_entry(lock().server(), lock()->key, writer.acquisition_id(), record, item->cas);
  }
  new_acquisition_id();
}

void PendingEntry::shorten_unconfirmed_grants() noexcept {
  if (!last_contended_record) return;
  try {
    auto [record, cas] = *std::exchange(last_contended_record, std::nullopt);
    shorten_unconfirmed_holders(lock().server(), lock()->key, std::move(record), cas);
  } catch (const std::exception&) {
    // The server is failing, so leave the queue in the background instead of blocking on another
    // request.
    dequeue_async();
  }
}

std::optional<QueueEntry> PendingEntry::detach_queue_entry() noexcept {
  // Do not pass on an entry with unacknowledged writes. The next thread would not know that they
  // may still arrive and change the entry's COUNT.
  if (!is_in_record || writer.unacked_writes() > 0) return std::nullopt;
  QueueEntry queue_entry{lock(), writer.take_acquisition_id()};
  forget();
  return queue_entry;
}

void PendingEntry::adopt_queue_entry(std::string acquisition_id) {
  forget();
  // A lease is measured from the last write to the entry, but we do not know when the entry's
  // previous thread sent that write. So pretend that we wrote an impossibly late expiry time. When
  // we get the lock, Contender::write_if_lease_not_valid() finds that the stored time is earlier,
  // and renews the entry.
  writer.take_over(std::move(acquisition_id), {.end = std::numeric_limits<std::int64_t>::max()});
  is_in_record = true;
  (void)queue_wait.begin(writer.acquisition_id());
}

Record PendingEntry::parse_response(Response& response) {
  const Snapshot& snapshot = response.snapshot;
  std::optional<Record> record = writer.take_record(response);
  if (!record) {
    forget();
    lock()->stats.forget_item_is_lock_record();
    throw_unreadable_item(lock()->key, lock().server(), snapshot.lock->value);
  }

  if (snapshot.lock->cas.id == 0) throw_no_cas(lock().server(), lock()->key);

  // A record that we have just written ourselves says nothing about other clients.
  if (!snapshot.matches_sent_value) {
    lock()->stats.learn(record->hold);
    lock()->stats.note_item_is_lock_record(lock().item_hash());
  }
  update_key_stats(*record, lock(), writer.acquisition_id());
  return *std::move(record);
}

Response PendingEntry::take_prefetched_response() {
  PrefetchResult result = *std::exchange(prefetch_result, std::nullopt);
  if (result.error) std::rethrow_exception(result.error);
  return std::move(result.response);
}

void remove_queue_entry(const QueueEntry& queue_entry) noexcept {
  Server& server = queue_entry.lock.server();
  const Key& key = queue_entry.lock->key;
  try {
    remove_entry(server, key, queue_entry.acquisition_id, server.read_lock(key));
  } catch (const std::exception&) {  // includes std::bad_alloc
    schedule_removal(queue_entry.lock, queue_entry.acquisition_id);
  }
}

}  // namespace memcachedlock::detail
