// How an entry leaves its record (PROTOCOL.md, "Rules of releases").
//
// There are two ways. A holder that expects to be alone deletes the item, provided that its CAS id
// is still the one that the holder last saw. If that fails, or if the holder expects a waiter, it
// appends a log operation that removes only its own entry.
//
// Either request may arrive after the lease has expired and another client has acquired the key.
// That client's record has a different CAS id and no entry with our acquisition id, so a late
// release cannot release another client's lock. CAS ids do repeat after a restart, but
// RecordStore sends an id only if Connection::is_cas_valid() rules out a restart. Behind a proxy,
// best-effort mode can only limit the id's age.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "../wire/record_write.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Which request a removal tries first.
enum class RemoveBy {
  deletion_first,  ///< deletes the item if it had no other entry when the caller last read it
  /// Appends a removal operation, because the caller's CAS id is probably stale. Assumes that the
  /// entry was not broken or evicted.
  append,
  /// Like `append`, but our successor may have removed the entry after a direct handoff.
  append_after_handoff,
  read_and_append  ///< like `append`, but a preceding read checks that the entry is still there
};

/// What the response to an appended removal shows. The state is `unknown` if the entry is gone, but
/// nothing proves whether that append removed it.
struct RemovalResult {
  enum class State { still_present, removed, was_already_gone, unknown } state;
  std::optional<Record> record = {};  ///< empty if the item is missing or is not a record
};

[[nodiscard]] RemovalResult evaluate_removal(const Snapshot& snapshot,
                                             std::string_view acquisition_id);

/// The steps that remove one entry. Until outcome() is known, the caller sends the request that
/// step() names, and passes the response to the function of that step. A deletion that succeeds
/// allocates no memory.
///
/// Sometimes the entry is gone, but no response shows whether our own request removed it. The
/// outcome is then `released`, unless the server was restarted or flushed since
/// Terms::cache_generation. In best-effort mode, it is `released` if a read has shown the entry, or
/// with RemoveBy::append.
class EntryRemoval {
 public:
  struct Terms {
    RemoveBy method = RemoveBy::deletion_first;
    CacheGeneration cache_generation = {};
    bool is_best_effort = false;
    /// Whether the server executes a write that is sent directly behind a read in that order.
    bool allows_write_behind_read = true;
  };
  /// `record` and `cas` are the caller's last view of the item. `acquisition_id` and `record` must
  /// outlive this object.
  EntryRemoval(std::string_view acquisition_id, const Record& record, const Cas& cas,
               const Terms& terms);

  enum class Step {
    delete_item,         ///< with cas(); then handle_deletion()
    read,                ///< then handle_read()
    append_behind_read,  ///< then handle_read_before_append()
    read_after_append,   ///< then handle_append()
    append,              ///< with a read behind it; then handle_append()
    rewrite              ///< with cas(), to record() without the entry; then handle_rewrite()
  };
  [[nodiscard]] Step step() const noexcept { return step_; }
  [[nodiscard]] std::optional<Release> outcome() const noexcept { return outcome_; }
  /// The last view of the item that included the entry.
  [[nodiscard]] const Record& record() const noexcept {
    return newer_record_ ? *newer_record_ : *first_record_;
  }
  [[nodiscard]] const Cas& cas() const noexcept { return cas_; }
  /// Whether our successor, or a request of ours with an unknown result, may have removed the
  /// entry. A read must then include the server metadata, which decides the outcome.
  [[nodiscard]] bool may_have_removed_entry() const noexcept { return may_have_removed_entry_; }

  void handle_deletion(CasResult result);
  void handle_read(const Snapshot& snapshot);
  void handle_read_before_append(const Snapshot& snapshot);
  /// `result` is evaluate_removal() of `snapshot`. Its record is needed only if it has the entry.
  void handle_append(RemovalResult&& result, const Snapshot& snapshot);
  void handle_rewrite(CasResult result);

 private:
  [[nodiscard]] bool expects(Step step) const noexcept { return !outcome_ && step_ == step; }
  [[nodiscard]] bool is_only_entry() const;
  [[nodiscard]] Step step_for(RemoveBy method) const;
  [[nodiscard]] Step step_without_deletion(RemoveBy method) const;
  void try_again();
  void end_with_missing_entry(const Snapshot& snapshot);

  std::string_view acquisition_id_;
  const Record* first_record_;
  std::optional<Record> newer_record_;
  Cas cas_;
  Terms terms_;
  bool may_have_removed_entry_;
  // Whether a read has shown, or the caller assumes, that the entry lasted until this removal.
  bool has_entry_lasted_;
  Step step_;
  bool has_deletion_failed_ = false;  // The current read follows a deletion.
  int failed_tries_ = 0;
  std::optional<Release> outcome_;
};

}  // namespace memcachedlock::detail
