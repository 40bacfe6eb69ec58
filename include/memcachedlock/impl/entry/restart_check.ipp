#include "restart_check.hpp"

#include <utility>

#include "../server/metadata_store.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

RestartCheck::RestartCheck(PendingEntry& entry)
    : entry_(entry), guard_(entry.lock()->options.restart_guard) {
  decide_on_pause();
}

/// A ZLock's entry could keep an earlier holder from reclaiming the lock, and a quick restart could
/// repeat the epoch of its fencing token. It therefore skips the restart pause only if no code sees
/// that token, and no holder at this server is known to reclaim its lock.
void RestartCheck::decide_on_pause() {
  const RoutedLock& lock = entry_.lock();
  if (guard_ == RestartGuard::off && lock->is_unguarded_zlock() &&
      (lock->exposes_lease || lock.server().restart_tracker().state().may_have_guarded_holders()))
    guard_ = lock->cluster->coordination().effective_guard(RestartGuard::pause);
}

Admission RestartCheck::before_write() {
  // The client may have learned of such a holder while this acquire was waiting.
  if (std::exchange(has_attempted_, true)) decide_on_pause();
  const RoutedLock& lock = entry_.lock();
  const Admission admission = lock->cluster->coordination().prepare(lock.server(), lock->key,
                                                                    lock->options.timeout, guard_);
  if (admission.is_admitted && !lock->accepts_evictions())
    lock.server().eviction_check().learn_settings(admission.cache_generation.incarnation,
                                                  lock->key.text());
  return admission;
}

/// After a restart or flush, earlier holders reclaim their locks by writing their entries again. A
/// holder that finds our entry in the record concludes that it has lost the lock. We can learn of a
/// flush only after our entry has been written, so we remove the entry at once, even before we ask
/// the restart guard whether the server may grant locks.
///
/// Throws the out-of-memory error if the server metadata is new in each of `max_tries` responses,
/// because that means that the server cannot keep any item.
std::optional<BlockedByGuard> RestartCheck::after_response(Response& response) {
  for (int tries = 0; tries < max_tries; ++tries) {
    // If the record disappeared while we were queued, read the metadata to check for a flush.
    const bool has_record_disappeared = entry_.is_in_record() && !response.snapshot.lock;
    if (has_record_disappeared && !response.snapshot.was_metadata_requested)
      response = entry_.writer().read_with_metadata();

    // Fast path: the server has not been restarted or flushed since this acquire last checked.
    const Snapshot& snapshot = response.snapshot;
    const bool may_be_new_cache_generation = may_have_restarted(snapshot);
    if (!may_be_new_cache_generation &&
        snapshot.incarnation == entry_.writer().checked_cache_generation().incarnation)
      return std::nullopt;

    if (may_be_new_cache_generation) entry_.withdraw(response);
    const Admission admission = admit(snapshot);
    if (!admission.is_admitted) {
      if (!snapshot.lock) entry_.forget();
      entry_.dequeue_async();  // our entry may have survived, if memcached kept its data
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    }

    entry_.note_admitted(admission.cache_generation);
    if (!may_be_new_cache_generation) return std::nullopt;
    response = entry_.writer().read_with_metadata();
  }
  throw_out_of_memory(entry_.lock().server(), entry_.lock()->key);
}

bool RestartCheck::may_have_restarted(const Snapshot& snapshot) const {
  return guard_ != RestartGuard::off && snapshot.was_metadata_requested &&
         !entry_.writer().checked_cache_generation().has_same_metadata_id(snapshot);
}

}  // namespace memcachedlock::detail
