#include "entry_removal.hpp"

#include <cassert>
#include <utility>

namespace memcachedlock::detail {

RemovalResult evaluate_removal(const Snapshot& snapshot, std::string_view acquisition_id) {
  using enum RemovalResult::State;
  // If there is no item, other clients may have acquired the lock after our append and deleted the
  // item when they released it. If the item belongs to another application, the lock was already
  // lost.
  auto record = parse_record(snapshot.lock, acquisition_id);
  if (!record) return {snapshot.lock ? was_already_gone : unknown};
  if (record->includes(acquisition_id)) return {still_present, std::move(record)};
  if (record->was_present_at_release == true) return {removed, std::move(record)};

  // The log proves nothing if the removal is missing from it (after a compaction or a flush), or
  // was resent, because its first copy may have removed the entry.
  const bool is_proven = record->was_present_at_release == false && !snapshot.is_write_in_doubt;
  return {is_proven ? was_already_gone : unknown, std::move(record)};
}

EntryRemoval::EntryRemoval(std::string_view acquisition_id, const Record& record, const Cas& cas,
                           const Terms& terms)
    : acquisition_id_(acquisition_id),
      first_record_(&record),
      cas_(cas),
      terms_(terms),
      may_have_removed_entry_(terms.method == RemoveBy::append_after_handoff),
      has_entry_lasted_(terms.method == RemoveBy::append || may_have_removed_entry_),
      step_(step_for(terms.method)) {}

bool EntryRemoval::is_only_entry() const {
  return record().size_with_omitted() == 1 && record().includes(acquisition_id_);
}

/// Deleting an item with other entries would drop their leases or their places in the queue.
EntryRemoval::Step EntryRemoval::step_for(RemoveBy method) const {
  return method == RemoveBy::deletion_first && is_only_entry() ? Step::delete_item
                                                               : step_without_deletion(method);
}

/// Other clients may compact or delete the record right after our append, and only an earlier read
/// distinguishes that from a lost lock. If possible, the append does not wait for that read, so
/// that a stalled server executes it even if this process exits after the timeout.
EntryRemoval::Step EntryRemoval::step_without_deletion(RemoveBy method) const {
  const bool must_read_first = method == RemoveBy::read_and_append || terms_.is_best_effort;
  if (!must_read_first || has_entry_lasted_ || !record().holds(acquisition_id_))
    return Step::append;
  return terms_.allows_write_behind_read ? Step::append_behind_read : Step::read;
}

void EntryRemoval::handle_deletion(CasResult result) {
  assert(expects(Step::delete_item));
  if (result == CasResult::done) outcome_ = Release::released;
  if (result == CasResult::absent && !may_have_removed_entry_) outcome_ = Release::lost;
  if (result == CasResult::unknown) may_have_removed_entry_ = true;

  // The item may belong to another application by now, so read it before appending anything.
  step_ = Step::read;
  has_deletion_failed_ = true;
}

void EntryRemoval::handle_read(const Snapshot& snapshot) {
  assert(expects(Step::read));
  auto current = parse_record(snapshot.lock);
  if (!current || !current->includes(acquisition_id_)) return end_with_missing_entry(snapshot);

  // CAS ids repeat after a restart, so one is never sent on a connection that was opened after the
  // id was read. If the deletion keeps failing although the id is unchanged, only such newer
  // connections are available. Fall back to an append, which needs no CAS id.
  const bool is_cas_id_unusable = snapshot.lock->cas.id == cas_.id && failed_tries_ > 1;
  newer_record_ = std::move(current);
  cas_ = snapshot.lock->cas;
  has_entry_lasted_ = true;
  step_ = Step::append;
  if (std::exchange(has_deletion_failed_, false) && is_only_entry() && !is_cas_id_unusable)
    try_again();
}

void EntryRemoval::handle_read_before_append(const Snapshot& snapshot) {
  assert(expects(Step::append_behind_read));
  // After a retry, the log may show that the first attempt has removed the entry. Without that
  // proof, report a loss, because a broken lock must not go unnoticed.
  const auto before = parse_record(snapshot.lock, acquisition_id_);
  const bool was_present =
      before && (before->includes(acquisition_id_) || before->was_present_at_release == true);
  if (!was_present) outcome_ = Release::lost;

  // Only a read that follows the removal shows which waiter must be notified.
  may_have_removed_entry_ = true;
  step_ = Step::read_after_append;
}

void EntryRemoval::handle_append(RemovalResult&& result, const Snapshot& snapshot) {
  assert(expects(Step::append) || expects(Step::read_after_append));
  switch (result.state) {
    case RemovalResult::State::still_present:
      assert(result.record);
      newer_record_ = std::move(result.record);
      cas_ = snapshot.lock->cas;
      // An append fails only if the item is full, which a rewrite cures. A separate read may also
      // have overtaken the append, which is then simply repeated.
      step_ = step_ == Step::append ? Step::rewrite : Step::append;
      break;
    case RemovalResult::State::removed:
      outcome_ = Release::released;
      break;
    case RemovalResult::State::unknown:
      may_have_removed_entry_ = true;
      [[fallthrough]];
    case RemovalResult::State::was_already_gone:
      end_with_missing_entry(snapshot);
  }
}

void EntryRemoval::handle_rewrite(CasResult result) {
  assert(expects(Step::rewrite));
  if (result != CasResult::done) return try_again();
  outcome_ = Release::released;
}

void EntryRemoval::try_again() {
  step_ = step_for(RemoveBy::deletion_first);
  if (++failed_tries_ == max_acquire_or_release_tries) outcome_ = Release::unavailable;
}

/// No waiter removes a holder during its lease, so unless the server was restarted or flushed, an
/// earlier request of ours has most likely removed the entry. An item that memcached has evicted
/// looks the same, and is then also reported as released.
void EntryRemoval::end_with_missing_entry(const Snapshot& snapshot) {
  const bool was_entry_kept = terms_.is_best_effort
                                  ? has_entry_lasted_
                                  : terms_.cache_generation.seems_current_in(snapshot);
  outcome_ = may_have_removed_entry_ && was_entry_kept ? Release::released : Release::lost;
}

}  // namespace memcachedlock::detail
