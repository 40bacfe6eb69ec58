#include "notifier.hpp"

#include "../base/event_buffer.hpp"

namespace memcachedlock::detail {

void Notifier::notify_holders(const Record& record, const Snapshot& snapshot,
                              std::string_view excluded_id) const {
  const std::size_t holder_count = record.holders();
  for (std::size_t index = 0; index < holder_count; ++index) {
    const Entry& holder = record.entries[index];
    if (holder.confirmed || holder.acquisition_id == excluded_id) continue;

    GrantNotice grant;
    grant.cas = snapshot.lock->cas.id;
    if (snapshot.metadata && snapshot.metadata->parsed) {
      grant.metadata_id = snapshot.metadata->parsed->id;
      grant.metadata_cas = snapshot.metadata->cas.id;
    }
    grant.alone = record.entries.size() == 1;

    // The receiver gets only its own entry, because anyone who reads the id of another waiter
    // on the network could forge a grant to it.
    Record single_entry_record;
    single_entry_record.expiry = record.expiry;
    single_entry_record.entries = {holder};
    single_entry_record.hold = record.hold;
    grant.record = single_entry_record.encode();
    socket_.notify_waiter(holder, grant, options_.notify);
  }
}

void Notifier::note_grant(GrantKind kind, bool by_datagram) const {
  if (by_datagram) socket_.note_notified();
  if (kind == GrantKind::found) socket_.note_missed_notification();
  notify_grant(options_, server_, kind, socket_.take_late_count());
}

}  // namespace memcachedlock::detail
