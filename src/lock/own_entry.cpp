#include "lock/own_entry.hpp"

#include <utility>

#include "lock/left_tokens.hpp"
#include "lock/remove_token.hpp"
#include "server/notify_observer.hpp"
#include "waiting/local_queue.hpp"

namespace memcachedlock::detail {

FencingToken Granted::agreed_token() const {
  const Entry* const entry = record.find(token);
  return entry != nullptr ? entry->fence : FencingToken{};
}

void Granted::give_back() noexcept {
  const LateNotices late;
  try {
    remove_token(lock.server(), lock->key, token, record, cas);
  } catch (const std::exception&) {  // no answer, or no memory
    remove_token_later(lock, token);
  }
  LocalQueue::wake(*lock);
}

void Granted::give_back_later() const noexcept {
  remove_token_later(lock, token, WasStored::yes);
  LocalQueue::wake(*lock);
}

OwnEntry::OwnEntry(Granted&& granted)
    : fence(granted.agreed_token() ? granted.agreed_token()
                                   : FencingToken{granted.epoch, granted.cas.id}),
      lock(std::move(granted.lock)),
      token(std::move(granted.token)),
      home(std::move(granted.home)),
      began(granted.confirmed ? granted.started : since),
      lease(granted.lease),
      until(granted.end()),
      record(std::move(granted.record)),
      cas(granted.cas),
      confirmed(granted.confirmed),
      server_item_id(home.item().id) {
  lock->history.note_holder(lock->list_hash);
}

bool OwnEntry::is_alone() const { return record.entries.size() == 1 && record.includes(token); }

bool OwnEntry::is_short_hold() const { return Clock::now() - since < std::chrono::milliseconds(5); }

bool OwnEntry::has_waiter() {
  expects_waiter = expects_waiter || lock.server().grant_socket().take_waiter_notice(token);
  return expects_waiter || lock->history.others_wrote(lock.item_hash());
}

/// Returns whether has_waiter() can be relied on. If no waiter can notify us, only a short hold is
/// trusted. Clients that share the lock come and go without notifying us.
bool OwnEntry::can_detect_waiters() const {
  if (is_short_hold()) return true;
  if (lock->capacity != exclusive) return false;
  const Entry* const own = record.find(token);
  return own != nullptr && own->notify_address != "-" && lock.server().grant_socket().is_open();
}

/// If others want the lock, appends a word at once. Deleting the item would fail then, and cost
/// another round trip.
Release OwnEntry::leave() {
  // After the lease, the item may be another program's. So a holder that is alone does not append a
  // word before it has read the item.
  const bool is_changed = has_waiter() && Clock::now() < until.load();
  const Removal taken = remove_token(lock.server(), lock->key, token, record, cas,
                                     is_changed ? CasHint::stale : CasHint::fresh,
                                     since);  // the server's item was known by then
  // A waiter that came unexpectedly may do so the next time, too.
  lock->history.note_others_wrote(lock.item_hash(), taken.others_wrote && !expects_waiter);
  return taken.outcome;
}

bool OwnEntry::may_send_leave() {
  const bool is_quiet = lock->cluster->options().protocol == Protocol::text;
  return is_quiet && is_alone() && cas.id != 0 && !has_waiter() && can_detect_waiters() &&
         !LocalQueue::has(*lock);
}

bool OwnEntry::send_leave() {
  if (!may_send_leave()) return false;
  if (!can_remove_later(lock.server()) || !lock.server().send_removal(lock->key, cas)) return false;
  note_left(token);
  remove_token_later(lock, token, WasStored::leaving);
  return true;
}

void OwnEntry::remove() noexcept {
  const MutexLock guard(mutex);
  if (!is_needed.load()) return;
  try {
    remove_token(lock.server(), lock->key, token, record, cas);
  } catch (const std::exception&) {  // no answer, or no memory
    remove_token_later(lock, token);
  }
}

void OwnEntry::drop() noexcept {
  if (is_needed.exchange(false)) remove_token_later(lock, token, WasStored::yes);
}

void OwnEntry::note_hold() const {
  // Waiters see the lock held longer, by one request on either side.
  const auto hold = (Clock::now() - began) + (since - began);
  lock->history.note_hold(std::chrono::duration_cast<std::chrono::microseconds>(hold));
}

}  // namespace memcachedlock::detail
