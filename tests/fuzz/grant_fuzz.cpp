// Fuzzes the datagrams that come to a process's UDP port. A message without this process's id
// must be refused. A message that is accepted must read the same after it is written again.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "wire/notification.hpp"
#include "wire/record.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  using namespace memcachedlock::detail;
  constexpr std::string_view process = "0123456789abcdef0123456789abcdef";
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  const auto holder = WaiterArrivedMessage::decode(text, process);
  if (holder && (!holder->starts_with(process) || WaiterArrivedMessage::encode(*holder) != text)) {
    std::abort();
  }
  const auto waiter = ReleaseHintMessage::decode(text, process);
  if (waiter && (!waiter->starts_with(process) || ReleaseHintMessage::encode(*waiter) != text)) {
    std::abort();
  }
  if (const auto introduction = IntroductionMessage::decode(text)) {
    const auto same = IntroductionMessage::decode(introduction->encode());
    if (!same || same->name != introduction->name) std::abort();
  }
  if (const auto departure = DepartureMessage::decode(text)) {
    const auto same = DepartureMessage::decode(departure->encode());
    if (!same || same->proof != departure->proof ||
        same->finished_in_epoch != departure->finished_in_epoch)
      std::abort();
  }
  const auto message = GrantMessage::decode(text, process);
  if (!message) return 0;
  if (!message->acquisition_id.starts_with(process) || size > GrantMessage::max_size) std::abort();
  (void)Record::parse(message->grant.record);
  const std::string again = GrantMessage::encode(message->acquisition_id, message->grant);
  const auto same = GrantMessage::decode(again, process);
  if (again.size() <= GrantMessage::max_size &&
      (!same || same->acquisition_id != message->acquisition_id ||
       same->grant.cas != message->grant.cas || same->grant.record != message->grant.record)) {
    std::abort();
  }
  return 0;
}
