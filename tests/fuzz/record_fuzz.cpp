// Fuzzes the values of a lock's item and of the server's item, because any program may have stored
// them. A value must be refused, or read the same after it is written again. Its numbers must not
// overflow.
#include <cstdint>
#include <cstdlib>
#include <string_view>

#include "wire/marker.hpp"
#include "wire/record.hpp"
#include "wire/server_metadata.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  using namespace memcachedlock::detail;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  if (const auto record = Record::parse(text)) {
    const auto again = Record::parse(record->encode());
    if (!again || again->entries != record->entries || again->expiry != record->expiry ||
        again->hold != record->hold) {
      std::abort();
    }
    if (record->holders() > record->entries.size()) std::abort();
    if (record->entries.empty() != (record->holders() == 0)) std::abort();
    for (const Entry& entry : record->entries) {
      if (entry.lease.count() < 0 || entry.lease > std::chrono::hours(24 * 30)) std::abort();
      if (record->find(entry.acquisition_id) != &entry) std::abort();  // ids are unique
      if (record->holds(entry.acquisition_id) ==
          record->queue_position(entry.acquisition_id).has_value()) {
        std::abort();
      }
    }
    // The text up to any word is a record too. If a client rewrites that part, the meaning of the
    // whole text must stay the same.
    for (std::size_t cut = text.find(' ', 5); cut < text.size(); cut = text.find(' ', cut + 1)) {
      const auto first = Record::parse(text.substr(0, cut));
      if (!first) std::abort();
      const auto whole = Record::parse(first->encode().append(text.substr(cut)));
      if (!whole || whole->entries != record->entries || whole->hold != record->hold) std::abort();
    }
    const auto watched = Record::parse(text, "t.1");
    if (!watched || watched->entries != record->entries) std::abort();
    const auto shared = ParsedLog(text).record_for("t.1");
    if (!shared || shared->entries != watched->entries ||
        shared->was_present_at_release != watched->was_present_at_release)
      std::abort();
  }
  (void)Record::is_of_another_version(text);
  if (const auto item = ServerMetadata::parse(text)) {
    if (ServerMetadata::parse(item->encode()) != item ||
        item->fencing_epoch + 1 < item->fencing_epoch || item->floor + 1 < item->floor) {
      std::abort();
    }
  }
  if (const auto memo = MarkerValue::parse(text);
      memo && MarkerValue::parse(memo->encode()) != memo)
    std::abort();
  if (const auto mark = WaitEdge::parse(text); mark && WaitEdge::parse(mark->encode()) != mark)
    std::abort();
  return 0;
}
