// Makes the entry of an acquire, and the requests that write it into a lock's record.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "../platform/clock.hpp"
#include "../server/server.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Returns the entry for `lock_request`. Its END is set when the entry is sent.
[[nodiscard]] Entry entry_of(const LockRequest& lock_request, const std::string& acquisition_id);

/// Returns a record in which `lock_request` holds the lock alone.
[[nodiscard]] Record record_of(const LockRequest& lock_request, const std::string& acquisition_id);

/// The Snapshot that a request has found, and when the request was sent.
struct Response {
  Snapshot snapshot;
  Clock::time_point sent_at{};
  std::optional<Record> record = {};  ///< in `snapshot`, if another thread has read it already
};

/// Writes one entry, under an acquisition id that is used once. If the entry that comes back has
/// the END and COUNT of written(), or higher ones, its lease or wait counts from written().started.
///
/// Used by one thread at a time.
class EntryWriter {
 public:
  explicit EntryWriter(LockRequest&& lock_request);

  [[nodiscard]] const LockRequest& lock_request() const noexcept { return lock_request_; }
  [[nodiscard]] std::chrono::milliseconds lease() const noexcept { return lock_request_.lease; }
  /// Only for a new entry, because the holder counts on the lease that was written.
  void set_lease(std::chrono::milliseconds lease) noexcept { lock_request_.lease = lease; }
  /// The acquisition id; empty after retire_acquisition_id().
  [[nodiscard]] const std::string& acquisition_id() const noexcept { return acquisition_id_; }
  /// Takes a new acquisition id. Needed once the entry has left the record, because a removal or
  /// a notification for the old id may still be under way.
  void new_acquisition_id();
  void retire_acquisition_id() noexcept;
  [[nodiscard]] std::string&& take_acquisition_id() noexcept { return std::move(acquisition_id_); }
  /// Whether a request was sent that may have stored the entry.
  [[nodiscard]] bool may_have_stored() const noexcept { return stored_; }

  struct LastWrite {
    Clock::time_point started{};
    std::int64_t end = 0;
    std::uint64_t count = 0;
    bool with_expiry = false;  ///< the item's expiry was written with it
    bool is_bounded = true;    ///< if not, the entry that comes back must not be bounded either
  };
  [[nodiscard]] const LastWrite& written() const noexcept { return written_; }
  /// How many writes that raise the entry's COUNT were never answered.
  [[nodiscard]] unsigned unacked_writes() const noexcept { return unacked_writes_; }
  /// Goes on with an entry that another thread has written.
  void take_over(std::string acquisition_id, const LastWrite& written) noexcept;

  /// The epoch for which the restart guard was found open. At any other start of the server, the
  /// requests that would add an entry only read.
  [[nodiscard]] const CacheGeneration& admitted_generation() const noexcept {
    return admitted_generation_;
  }
  void set_admitted_generation(const CacheGeneration& cache_generation) noexcept {
    admitted_generation_ = cache_generation;
  }

  /// Only reads the record, which costs least.
  Response read();
  Response read_with_metadata();
  /// Makes a record in which we hold the lock alone, if there is no record yet.
  Response add();
  /// add() in two parts, for several that are sent together.
  [[nodiscard]] Server::Write prepare_add();
  [[nodiscard]] Response accept_add(Snapshot&& found, Clock::time_point sent_at);
  /// Joins the queue for `length`. The entry holds the lock at once if its mode is compatible with
  /// all entries before it.
  Response enqueue(std::chrono::milliseconds length);
  /// enqueue(), or add() if there is no record.
  Response enqueue_or_add(std::chrono::milliseconds length);
  /// Begins the lease or the wait of the entry anew. `own` is the entry as it was found.
  Response extend(const Entry& own, std::chrono::milliseconds length);
  Response append(std::string log_ops);
  /// Replaces the record. If we hold the lock in it, our lease begins.
  Response replace(Record record, const Cas& cas);

  /// Returns the record that came back, once. Returns nothing if this version can't read it.
  [[nodiscard]] std::optional<Record> take_record(Response& response);

 private:
  /// The request that appends the entry, which may wait for `length`.
  [[nodiscard]] Server::Write enqueue_request(std::chrono::milliseconds length) const;
  Response send(const Server::Write& write);
  /// send() for a write that may raise COUNT.
  Response send_counted(const Server::Write& write);

  LockRequest lock_request_;
  const RoutedLock& lock_ = lock_request_.lock;
  std::string acquisition_id_;
  CacheGeneration admitted_generation_;
  bool stored_ = false;
  unsigned unacked_writes_ = 0;
  LastWrite written_;
  std::optional<Record> sent_;  // the last whole record that was written
};

}  // namespace memcachedlock::detail
