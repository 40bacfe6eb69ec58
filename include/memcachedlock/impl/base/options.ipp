#include "memcachedlock/options.hpp"

#include <atomic>

#include "../platform/process.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

OwnerId OwnerId::this_thread() { return {}; }

OwnerId OwnerId::unique() {
  // The counter starts at a random value because a process may contain two copies of the library,
  // whose owner ids must not collide.
  static std::atomic<std::uint64_t> last_number{detail::random_bits() >> 1U};
  OwnerId owner;
  owner.number_ = ++last_number;
  return owner;
}

OwnerId OwnerId::named(std::string_view text) {
  if (text.empty()) throw InvalidOption("OwnerId::named() was given an empty name");
  OwnerId owner;
  owner.name_ = text;
  return owner;
}

std::uint64_t detail::owner_number(const OwnerId& owner) noexcept { return owner.number_; }

OwnerId detail::resolve_owner(const OwnerId& owner) {
  if (owner_number(owner) != 0 || owner.is_named()) return owner;
  // A thread id would not work here, because the system may reuse it for a later thread.
  thread_local const OwnerId thread = OwnerId::unique();
  return thread;
}

std::string_view to_string(Mode mode) noexcept { return detail::formatted_text(mode); }

}  // namespace memcachedlock
