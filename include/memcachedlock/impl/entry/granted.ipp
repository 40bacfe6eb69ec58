#include "granted.hpp"

#include "../base/event_buffer.hpp"
#include "../waiting/local_queue.hpp"
#include "cleanup_queue.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

FencingToken Granted::named_owner_token() const {
  const Entry* const entry = record.find(acquisition_id);
  return entry != nullptr ? entry->fence : FencingToken{};
}

void Granted::remove_now() noexcept {
  const EventBuffer deferred_events;
  try {
    remove_entry(lock.server(), lock->key, acquisition_id, record, cas);
  } catch (const std::exception&) {  // no response, or out of memory
    schedule_removal(lock, acquisition_id, WasStored::maybe, lease.end());
  }
  LocalQueue::wake(*lock);
}

void Granted::remove_async() const noexcept {
  schedule_removal(lock, acquisition_id, WasStored::yes, lease.end());
  LocalQueue::wake(*lock);
}

}  // namespace memcachedlock::detail
