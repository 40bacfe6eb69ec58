// An acquire's own entry in a record, from its first write until it holds the lock or is removed.
#pragma once

#include <exception>
#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "entry_writer.hpp"
#include "queue_wait.hpp"

namespace memcachedlock::detail {

struct PrefetchResult {
  Response response = {};
  std::exception_ptr error = {};
};

/// Never leaves a stale holder or waiter behind in memcached: between two attempts, each entry that
/// it has written is either the acquire's current place in the queue or is being removed.
///
/// Used by one thread at a time. After a fork, the child must call forget().
struct PendingEntry {
  PendingEntry(LockRequest&& lock_request, std::function<void()>&& wake)
      : writer(std::move(lock_request)), queue_wait(lock(), std::move(wake)) {}
  /// Leaves the queue.
  ~PendingEntry();
  PendingEntry(const PendingEntry&) = delete;
  PendingEntry& operator=(const PendingEntry&) = delete;

  [[nodiscard]] const RoutedLock& lock() const noexcept { return writer.lock_request().lock; }

  /// Leaves the queue in the background.
  void dequeue_async() noexcept;
  /// Forgets the entry without removing it. Use it if the entry is gone, or belongs to another
  /// thread or the parent process.
  void forget() noexcept;
  /// Switches to a new acquisition id, which is required whenever a read does not show our entry.
  /// The entry may have been granted the lock and then removed between two of our reads. If our
  /// next entry had the same id, a delayed notification of the old grant would make us believe that
  /// we hold the lock.
  void new_acquisition_id();
  /// Removes our entry if `response` shows it, and switches to a new acquisition id.
  void withdraw(Response& response);
  /// Called when the acquire gives up, so that a crashed client does not block the key for long. If
  /// our last read showed a client that has not confirmed its grant, moves that client's END to at
  /// most 2 s from now. A waiter may remove such an entry only after watching it for the
  /// confirmation grace, so callers with shorter wait timeouts would otherwise be blocked until its
  /// original END.
  void shorten_unconfirmed_grants() noexcept;
  /// Gives up ownership of our queue entry without removing it from memcached, so that another
  /// thread of this process can take over our position in the queue with adopt_queue_entry().
  [[nodiscard]] std::optional<QueueEntry> detach_queue_entry() noexcept;
  void adopt_queue_entry(std::string acquisition_id);

  /// Parses the record in `response` and updates the key's statistics. Throws ServerError if the
  /// item is not a lock record.
  [[nodiscard]] Record parse_response(Response& response);
  /// Returns and clears the response that prefetch_locks() stored, or throws the error that it
  /// stored.
  Response take_prefetched_response();
  [[nodiscard]] bool has_prefetched_response() const noexcept {
    return prefetch_result.has_value();
  }
  /// Whether the request that prefetch_locks() sent for this entry failed. If so, the caller should
  /// go straight to Contender::try_acquire(), which throws the error, instead of sending more
  /// requests to the failing server.
  [[nodiscard]] bool has_prefetch_failed() const noexcept {
    return prefetch_result && prefetch_result->error;
  }

  EntryWriter writer;
  QueueWait queue_wait;  // receives the grant notification

  // State of the current entry, which forget() resets.
  std::optional<PrefetchResult> prefetch_result;  // the unprocessed result of prefetch_locks()
  // The record as last read, if other clients held the lock.
  std::optional<std::pair<Record, Cas>> last_contended_record;
  bool is_in_record = false;  // our entry was in the record when it was last read
};

/// Removes a waiter's entry from the lock's queue in memcached, when the waiter has given up and no
/// other thread takes over its position. If the request fails, a background thread retries it.
void remove_queue_entry(const QueueEntry& queue_entry) noexcept;

}  // namespace memcachedlock::detail
