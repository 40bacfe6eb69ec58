#include "lock/new_entry.hpp"

#include "base/key_name.hpp"

namespace memcachedlock::detail {

Entry entry_of(const LockRequest& lock_request, const std::string& token) {
  Entry entry;
  entry.token = token;
  entry.capacity = lock_request.lock->capacity;
  entry.lease = lock_request.lock->options.timeout;
  entry.since = lock_request.lock.server().wall_clock_now();
  entry.who = lock_request.owner.word();
  entry.who += '@';
  entry.who += lock_request.thread_label;
  if (lock_request.lock->options.majority) entry.who += of_majority;
  entry.who += name_note(lock_request.lock->options.scope, lock_request.lock->key);
  return entry;
}

Record record_of(const LockRequest& lock_request, const std::string& token) {
  Record record;
  record.entries.push_back(entry_of(lock_request, token));
  record.entries.front().confirmed = true;
  Server& server = lock_request.lock.server();
  if (server.notifies())
    record.entries.front().notify_address = server.grant_socket().known_address();
  record.hold = lock_request.lock->history.hold();
  return record;
}

}  // namespace memcachedlock::detail
