// The record of a lock in memcached: a log of short words, in the order in which they were written.
//
// Each lock is one item in memcached, and this is its text. The text names the holders and the
// waiters. A client appends a word, reads the item, and replays the log. So all clients agree on
// the holders, and no server logic is needed:
//
//   mcl2 EXPIRY +A...             A has found the key free, and holds it
//   mcl2 EXPIRY +A... ?B...       B waits
//   mcl2 EXPIRY +A... ?B... -A    A has left, so B holds the lock
//
// A and B stand for acquisition ids. Each acquire takes a new one, which is why a late word of an
// earlier holder can't touch a later one. Any client may also rewrite the whole log by `cas`, which
// fails if another client has written since it was read.
//
// Two times limit a lock, both by the server's clock. Each entry has an END, after which other
// clients remove it. The item has an EXPIRY, at which memcached drops all entries. A word can put
// off an END, but only a rewrite can put off EXPIRY. PROTOCOL.md, "The record", has the whole
// format.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/fencing_token.hpp"

namespace memcachedlock::detail {

/// How long holders have lately kept a lock, and how many have released it.
struct HoldStatistics {
  std::chrono::microseconds typical{0};    ///< 0: not known
  std::chrono::microseconds deviation{0};  ///< mean distance from `typical`; 0: not known
  std::uint64_t releases = 0;              ///< since the item was made
  static constexpr std::chrono::microseconds longest = std::chrono::hours(1);

  friend bool operator==(const HoldStatistics&, const HoldStatistics&) = default;
};

/// How many holders a lock may have at once.
using Capacity = std::uint32_t;
constexpr Capacity exclusive = 1;
/// The capacity of a shared lock: any number of shared holders.
constexpr Capacity unlimited = std::numeric_limits<Capacity>::max();
constexpr Capacity max_slots = 1'000;
/// A client that finds so many entries in a record does not join it, and polls.
constexpr std::size_t max_record_entries = 1'000;

/// The mode for people: `exclusively`, `shared`, `with N slots`.
[[nodiscard]] std::string mode_text(Capacity capacity);
/// The number of slots as SlotsDiffer gives it: 0 for shared.
[[nodiscard]] constexpr int slots_of(Capacity capacity) {
  return capacity == unlimited ? 0 : static_cast<int>(capacity);
}

/// Marks an entry of a MajorityLock, behind HOST:PID:THREAD.
constexpr char majority_flag = '!';

/// A holder or a waiter:
/// `ID:MODE:LEASE_MS:END:COUNT:SINCE_MS:NOTIFY_ADDRESS:OWNER@HOST:PID:THREAD`. ID is its
/// acquisition id. MODE is `x` for an exclusive lock, `s` for a shared one, or a number of slots,
/// from 2 on.
template <class Text>
struct BasicEntry {
  Text acquisition_id;
  Capacity capacity = exclusive;
  std::chrono::milliseconds lease{0};  ///< LEASE_MS: for how long waiters let it hold unrenewed
  /// When its lease or its wait ends, in seconds of the server's clock; 0: not known.
  std::int64_t end = 0;
  std::uint64_t count = 0;             ///< rises with each renewal, confirmation and reservation
  std::chrono::milliseconds since{0};  ///< since when it waits or holds; from 1970; 0: not known
  Text notify_address = "-";           ///< see NotificationSocket::address()
  Text who;                            ///< OWNER@HOST:PID:THREAD; OWNER is `-` or a name's word
  /// Whether `end` is the end of a lease, not of a wait. True if the entry held the lock at once,
  /// or has confirmed its grant.
  bool confirmed = false;
  bool reserved = false;  ///< kept for its owner, which does not use it now
  FencingToken fence{};   ///< of a named owner, for all its members; else {0, 0}, or for inspect()
  bool has_bounded_flag = false;  ///< END has a leading zero: see is_bounded()

  /// Whether waiters may time this entry by their own clocks, because its present lease or
  /// reservation is known to be no longer than `lease`. They then need not wait for the coarse
  /// `end`. For example, A holds with a `lease` of 1 s, and B sees its `count` stay the same for
  /// 1 s. So B removes A. If A extends its lease to an hour, it writes END without the leading
  /// zero, and B waits for that END.
  [[nodiscard]] bool is_bounded() const { return count == 0 || has_bounded_flag; }
  /// Whether waiters that watch the entry leave it a lease of this length.
  [[nodiscard]] bool allows(std::chrono::milliseconds length) const {
    return !is_bounded() || length <= lease;
  }
  [[nodiscard]] std::string_view owner() const {
    return std::string_view(who).substr(0, who.find('@'));
  }
  /// HOST:PID:THREAD
  [[nodiscard]] std::string_view label() const {
    const auto at = who.find('@');
    if (at == Text::npos) return {};
    const auto rest = std::string_view(who).substr(at + 1);
    // The key's name may follow, see name_suffix().
    return rest.substr(0, std::min(rest.find(majority_flag), rest.find('/')));
  }
  [[nodiscard]] bool needs_majority() const {
    const auto from = who.find('@') + 1;
    return who.find(majority_flag, from) < who.find('/', from);
  }
  [[nodiscard]] bool has_ended(std::int64_t time) const { return end != 0 && end <= time; }
  /// Compares both ends first, where the ids of two processes and of one process differ. Neither
  /// id may be empty.
  [[nodiscard]] bool has_id(std::string_view id) const {
    return acquisition_id.front() == id.front() && acquisition_id.back() == id.back() &&
           acquisition_id == id;
  }
  /// Copies the entry with another kind of text.
  template <class Other>
  explicit(false) operator BasicEntry<Other>() const {
    return {Other(acquisition_id), capacity,   lease,     end,      count, since,
            Other(notify_address), Other(who), confirmed, reserved, fence, has_bounded_flag};
  }
  friend bool operator==(const BasicEntry&, const BasicEntry&) = default;
};
using Entry = BasicEntry<std::string>;

/// The holders and waiters of a lock, as its item in memcached describes them:
///   mcl2 EXPIRY WORD [WORD ...]
///   ?ENTRY            new: holds the lock if it is compatible with all before it, else waits
///   +ENTRY            in a new or rewritten log: its END is that of a lease
///   *ENTRY            in a rewritten log: waits, or has not confirmed its grant
///   =ID:END           its lease or its wait begins anew
///   >ID:ENTRY         a holder without a named owner is replaced by ENTRY: a hand-over
///   -ID               leaves
///   !ID:COUNT         removed by another client, if its COUNT is still this
///   %ID:COUNT:END     reserved for its owner, if its COUNT is still this
///   #ID:FENCE         its fencing token, for members of its owner
///   ~HOLD_US:DEVIATION_US:RELEASES
///
/// The holders are the first entries, as far as they are compatible:
/// - one exclusive entry;
/// - or the shared entries up to the first that is not shared;
/// - or the first N entries with N slots.
///
/// Members of one named owner in one mode are adjacent, and count as one entry. A leading zero of
/// END marks a lease that is no longer than the entry's LEASE_MS.
///
/// A word about an ID that is not there changes nothing. Words are added by memcached's `append`,
/// so they never conflict, and all clients that read a log agree on its holders. `cas` replaces the
/// whole log: to shorten it, or to make a change that no word can make.
struct Record {
  static constexpr std::size_t max_obsolete_ops = 40;

  std::int64_t expiry = 0;  ///< of the item, by the server's clock; 0: not known
  /// Holders first, then waiters, in their order. Members of one named owner are adjacent.
  std::vector<Entry> entries;
  HoldStatistics hold;
  std::size_t op_count = 0;  ///< in the text that was parsed, if there was one
  /// Whether the entry `removed_id` of parse() was in the record just before any word `-ID`.
  /// Nothing if the text does not have that word (any more).
  std::optional<bool> was_present;

  /// The log of these entries, as short as it can be.
  [[nodiscard]] std::string encode() const;
  /// encode() into `text`, reusing its memory.
  void encode_into(std::string& text) const;
  /// Nothing if the text is not a record that this version writes. `removed_id` is for
  /// `was_present`.
  [[nodiscard]] static std::optional<Record> parse(std::string_view text,
                                                   std::string_view removed_id = {});
  /// Whether the text begins like a record of this version. parse() may refuse it all the same.
  [[nodiscard]] static bool is_of_this_version(std::string_view text);
  /// Whether the text begins like a record of another version of this library.
  [[nodiscard]] static bool is_of_another_version(std::string_view text);

  /// How many of the entries hold the lock: they are the first.
  [[nodiscard]] std::size_t holders() const;
  /// The entry with this acquisition id; null if there is none.
  [[nodiscard]] const Entry* find(std::string_view acquisition_id) const;
  [[nodiscard]] Entry* find(std::string_view acquisition_id);
  [[nodiscard]] bool includes(std::string_view acquisition_id) const {
    return find(acquisition_id) != nullptr;
  }
  [[nodiscard]] bool holds(std::string_view acquisition_id) const;
  /// Returns whether the item lasts until the END of `entry`. A record without EXPIRY does not show
  /// that, so it qualifies only if the caller's own write has set the item's expiration time.
  [[nodiscard]] bool outlasts(const Entry& entry, bool was_written_with_expiry) const noexcept {
    return expiry != 0 ? entry.end <= expiry : was_written_with_expiry;
  }
  /// Whether a new entry of this capacity would hold the lock at once.
  [[nodiscard]] bool has_room_for(Capacity capacity) const;
  /// Whether a named owner, given by OwnerId::word(), holds the lock in this mode.
  [[nodiscard]] bool is_held_by(std::string_view owner, Capacity capacity) const;
  /// Whether the owner holds the lock in another mode. Reservations are ignored.
  [[nodiscard]] bool is_held_in_other_mode(std::string_view owner, Capacity capacity) const;
  /// How many waiters precede this one; nothing if it is not a waiter.
  [[nodiscard]] std::optional<std::size_t> queue_position(std::string_view acquisition_id) const;
  [[nodiscard]] std::size_t waiters() const { return entries.size() - holders(); }
  /// How many words the log has beyond those for its entries and their fencing tokens.
  [[nodiscard]] std::size_t obsolete_ops() const;
  [[nodiscard]] std::size_t obsolete_ops_allowed() const {
    return std::max(max_obsolete_ops, entries.size() / 2);
  }
  /// Whether the next client that reads the log and may write should replace it by a shorter one.
  [[nodiscard]] bool needs_compaction() const { return obsolete_ops() > obsolete_ops_allowed(); }
  void remove(std::string_view acquisition_id);
};

/// A log that is parsed once for many threads, each of which may ask about another removed entry.
struct ParsedLog {
  explicit ParsedLog(std::string_view text);
  /// Returns what Record::parse() would.
  [[nodiscard]] std::optional<Record> record_for(std::string_view removed_id) const;

  std::map<std::string, bool, std::less<>> was_present;  ///< by the ID of each word `-ID`
  std::optional<Record> record;
};

/// Placeholders for END and NOTIFY_ADDRESS, in words that are made before it is known when they are
/// sent.
constexpr std::int64_t end_filled_at_send = -1;
constexpr std::string_view address_filled_at_send = "\x02";
/// Replaces the placeholders.
void fill_placeholders(std::string& log_ops, std::int64_t end, std::string_view notify_address);

/// Appends the words that describe an entry in a rewritten log.
void append_whole_entry(std::string& text, const Entry& entry);
/// Each of these appends one word, with a leading space.
void append_entry_op(std::string& text, const Entry& entry);  ///< ?ENTRY
void append_handoff_op(std::string& text, std::string_view acquisition_id, const Entry& next);
void append_lease_op(std::string& text, std::string_view acquisition_id, std::int64_t end,
                     bool has_bounded_flag = false);
void append_leave_op(std::string& text, std::string_view acquisition_id);
void append_removal_op(std::string& text, std::string_view acquisition_id, std::uint64_t count);
void append_reserve_op(std::string& text, std::string_view acquisition_id, std::uint64_t count,
                       std::int64_t end, bool has_bounded_flag = false);
void append_fence_op(std::string& text, std::string_view acquisition_id, const FencingToken& fence);
void append_hold_stats_op(std::string& text, const HoldStatistics& hold);

}  // namespace memcachedlock::detail
