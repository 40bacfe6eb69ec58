#include "expired_entries.hpp"

#include <algorithm>
#include <span>
#include <unordered_map>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "released_ids.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// A waiter leaves the removal of an expired entry to the waiters ahead of it, for this long per
// waiter.
constexpr milliseconds turn_to_remove{250};
constexpr std::size_t max_turns = 8;

// The most entries that one `append` removes.
constexpr std::size_t most_removals = 16;

/// How long a lease may still run by its holder's clock when it is over by ours.
Clock::duration drift_of(Clock::duration lease) { return lease / 100 + milliseconds(10); }

std::size_t hash_of(const Entry& entry) {
  return std::hash<std::string>{}(entry.acquisition_id) + static_cast<std::size_t>(entry.count);
}

/// When this process first saw the present lease of a holder, if its entry has no END or the holder
/// has not confirmed.
struct LeaseObservation {
  std::string acquisition_id;
  std::uint64_t count = 0;  ///< COUNT then; if it is another now, the lease was renewed since
  Clock::time_point at{};
  Clock::time_point last{};          ///< when the holder was last seen
  Clock::time_point until{};         ///< may be deleted afterwards
  std::vector<std::size_t> waiting;  ///< hashes of the entries behind the holder

  /// Whether this entry waited then, and was not renewed since.
  [[nodiscard]] bool shows(const Entry& entry) const {
    return std::find(waiting.begin(), waiting.end(), hash_of(entry)) != waiting.end();
  }
};

/// What this process has seen of holders. All acquires share it, because a try_lock() reads the
/// record only once.
class LeaseObservations {
 public:
  static LeaseObservations& instance() {
    static constinit PerProcessForever<LeaseObservations> all;
    return all.get();
  }
  /// `time` is how long the holder has until it is removed.
  LeaseObservation of(const LockAt& lock, const Record& found, const Entry& holder,
                      Clock::time_point now, Clock::duration time) {
    const MutexLock guard(mutex_);
    if (seen_.size() >= most_) {
      std::erase_if(seen_, [&](const auto& one) { return one.second.until < now; });
      most_ = std::max(most_, 2 * seen_.size());
    }
    // An exclusive lock without a named owner has one holder at a time. So its observation is kept
    // by the key, and replaces that of the former holder. Otherwise a busy key would pile them up.
    const bool is_alone = holder.capacity == exclusive && holder.owner() == "-";
    LeaseObservation& seen =
        seen_[lock.server().name() + ' ' + (is_alone ? lock->key.item() : holder.acquisition_id)];
    // The acquisition id names the holder, and COUNT its lease, because each renewal raises it.
    if (seen.acquisition_id != holder.acquisition_id || seen.count != holder.count) {
      seen = {holder.acquisition_id, holder.count, now, now, now + 4 * time, {}};
      for (std::size_t at = found.holders(); at < found.entries.size(); ++at) {
        seen.waiting.push_back(hash_of(found.entries[at]));
      }
    }
    // If this process or the server stood still, others may have had no time to write.
    if (now - std::exchange(seen.last, now) > grace / 2) seen.waiting.clear();
    return seen;
  }

 private:
  Mutex mutex_;
  std::size_t most_ MCL_GUARDED_BY(mutex_) = 10'000;
  std::unordered_map<std::string, LeaseObservation> seen_ MCL_GUARDED_BY(mutex_);
};

}  // namespace

/// If a holder has no END or has not confirmed, our clock counts its lease. The lease begins when
/// this process first sees the holder with this COUNT. While a holder does not confirm, all living
/// waiters behind it write something. Those that wrote nothing for a grace count as expired, too.
bool ExpiredEntries::is_over_by_our_clock(const Record& found, const Entry& holder,
                                          const std::string& acquisition_id) {
  if (holder.confirmed && holder.end != 0) return false;
  const auto now = Clock::now();
  const Clock::duration time = holder.confirmed ? holder.lease : std::min(holder.lease, grace);
  const LeaseObservation seen = LeaseObservations::instance().of(lock_, found, holder, now, time);
  if (!holder.confirmed && now >= seen.at + turn_to_remove) has_unconfirmed_holder_ = true;
  if (now < seen.at + time + drift_of(time)) return false;
  if (holder.confirmed || time < grace) return true;
  for (std::size_t at = found.holders(); at < found.entries.size(); ++at) {
    const Entry& entry = found.entries[at];
    if (entry.acquisition_id != acquisition_id && seen.shows(entry))
      inactive_waiters_.push_back(entry.acquisition_id);
  }
  return true;
}

/// An entry has expired once the server's clock shows its END. The holder's own lease is over by
/// then, because it began earlier, and END allows for a server's clock that runs faster.
void ExpiredEntries::find(const Record& found, const std::string& acquisition_id,
                          bool takes_turns) {
  expired_.clear();
  inactive_waiters_.clear();
  has_unconfirmed_holder_ = false;
  // This process has released the first entry, but its removal has failed or not arrived yet.
  if (!found.entries.empty() && was_released(found.entries.front().acquisition_id)) {
    expired_.emplace_back(found.entries.front().acquisition_id, found.entries.front().count);
    return;
  }
  const auto now = Clock::now();
  const std::size_t holders = found.holders();
  std::vector<bool> is_over;  // of the holders, by our clock
  bool holders_alive = true;
  for (std::size_t at = 0; at < holders; ++at) {
    const Entry& holder = found.entries[at];
    is_over.push_back(is_over_by_our_clock(found, holder, acquisition_id));
    holders_alive = holders_alive && holder.confirmed && !is_over.back();
  }
  std::size_t before = 0;  // entries before ours
  std::size_t turns = 0;   // waiters among them that may remove entries first
  bool may_be_over = false;
  for (const Entry& entry : found.entries) {
    if (entry.acquisition_id == acquisition_id) break;
    const bool seems_over = entry.end != 0 && lock_.server().seems_past(entry.end);
    may_be_over = may_be_over || seems_over;
    const bool is_there =
        !seems_over && std::find(inactive_waiters_.begin(), inactive_waiters_.end(),
                                 entry.acquisition_id) == inactive_waiters_.end();
    if (before++ >= holders && is_there) ++turns;
  }
  if (!takes_turns) turns = 0;
  const Clock::duration patience = turn_to_remove * static_cast<int>(std::min(turns, max_turns));
  const auto is_our_turn = [&] { return now >= *seen_since_ + patience; };
  if (!seen_since_ || is_our_turn()) {
    const std::int64_t time = may_be_over ? lock_.server().time(lock_->key) : 0;
    for (std::size_t at = 0; at < before; ++at) {
      const Entry& entry = found.entries[at];
      if ((may_be_over && entry.has_ended(time)) || (at < holders && is_over[at])) {
        expired_.emplace_back(entry.acquisition_id, entry.count);
        holders_alive = holders_alive && at >= holders;
      }
    }
    if (!expired_.empty()) {
      if (!seen_since_) seen_since_ = now;
      if (!is_our_turn()) expired_.clear();
    } else if (holders_alive) {
      // The time is kept while any holder is doubtful, because waiters that left one expired holder
      // to us will leave us the next.
      seen_since_.reset();
    }
  }
  if (expired_.empty()) replaced_last_ = false;
}

std::optional<Record> ExpiredEntries::rest_of(const Record& found, std::uint64_t cas_id) {
  const bool is_much =
      expired_.size() > most_removals || !inactive_waiters_.empty() || found.is_long();
  const bool replaces = (is_much || appended_to_ == cas_id) && !replaced_last_;
  replaced_last_ = replaces;
  if (!replaces) {
    appended_to_ = cas_id;
    return std::nullopt;
  }
  Record rest = found;
  for (const auto& [acquisition_id, count] : expired_) rest.remove(acquisition_id);
  // If one of these writes something now, the `cas` fails.
  for (const std::string& acquisition_id : inactive_waiters_) rest.remove(acquisition_id);
  return rest;
}

std::string ExpiredEntries::removals() const {
  std::string words;
  for (std::size_t at = 0; at < std::min(most_removals, expired_.size()); ++at) {
    append_removal_word(words, expired_[at].first, expired_[at].second);
  }
  return words;
}

/// The short lease of such a holder began before `record` was read, so it ends before the new END.
/// A confirmation that comes first makes the `cas` fail, and a later one sets its own END.
void shorten_unconfirmed(Server& server, const Key& key, Record record, const Cas& cas) {
  const std::int64_t end = server.end_of(grace);
  bool is_shortened = false;
  for (Entry& holder : std::span(record.entries).first(record.holders())) {
    if (holder.confirmed || end == 0 || holder.end <= end) continue;
    holder.end = end;
    is_shortened = true;
  }
  if (is_shortened) (void)server.compare_and_swap(key, &record, same_lifetime(record), cas);
}

}  // namespace memcachedlock::detail
