#include "check_options.hpp"

#include <fmt/format.h>

#include <chrono>
#include <string_view>

#include "../base/max_ttl.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// memcached interprets a TTL of more than 30 days as an absolute time. Rounding a lease duration up
// to a TTL may add 2 s, so the limit is 2 s lower.
constexpr milliseconds max_lease_duration = max_ttl - std::chrono::seconds(2);
// LockOptions::note must be short, because it is stored in each holder's and waiter's entry, and
// every waiter reads the whole record.
constexpr std::size_t max_note_size = 200;

void check_duration_option(std::string_view name, milliseconds value) {
  if (value.count() > 0 && value <= max_lease_duration) return;
  throw InvalidOption(reworded(fmt::format(
      "LockOptions::{} is {} ms; it must be more than 0 and at most {} ms (30 days minus 2 s)",
      name, value.count(), max_lease_duration.count())));
}

bool has_named_owner(const LockOptions& options, LockType type) {
  return type != LockType::lock && options.owner.is_named();
}

[[noreturn]] void reject_majority_with(std::string_view feature, std::string_view reason) {
  throw InvalidOption(reworded(fmt::format(
      "LockOptions::majority cannot be combined with {}, because {}", feature, reason)));
}

void check_majority_options(const LockOptions& options, LockType type) {
  if (type == LockType::zlock)
    reject_majority_with("a ZLock", "its store protects the data when a server fails");
  if (options.slots > 1)
    reject_majority_with(
        "slots", "more clients than there are slots could each hold two of the three servers");
  if (has_named_owner(options, type)) {
    reject_majority_with("OwnerId::named()",
                         "its processes could not agree on the fencing tokens of three servers");
  }
  if (options.on_unavailable == OnUnavailable::proceed) {
    reject_majority_with(
        "OnUnavailable::proceed",
        "clients that reach only one server would run concurrently with the holder");
  }
  if (options.restart_guard == RestartGuard::off) {
    reject_majority_with("RestartGuard::off", "one restart could give a second client a majority");
  }
  // A shorter lease could expire before two servers have responded.
  constexpr milliseconds min_majority_lease_duration{100};
  if (options.timeout < min_majority_lease_duration) {
    throw InvalidOption(reworded(fmt::format(
        "LockOptions::timeout is {} ms; with LockOptions::majority it must be at least {} ms",
        options.timeout.count(), min_majority_lease_duration.count())));
  }
}

}  // namespace

void reject_shared_mode_with_slots(int slots) {
  throw InvalidOption(reworded(
      fmt::format("a lock with LockOptions::slots = {} cannot be acquired in shared mode; use "
                  "either slots or shared mode",
                  slots)));
}

void check_options(const LockOptions& options, LockType type) {
  // Check at_least first, because the command-line tool derives its default lease from it.
  if (options.at_least.count() < 0 || options.at_least > max_lease_duration) {
    throw InvalidOption(reworded(fmt::format(
        "LockOptions::at_least is {} ms; it must be from 0 to {} ms (30 days minus 2 s)",
        options.at_least.count(), max_lease_duration.count())));
  }
  check_duration_option("timeout", options.timeout);
  check_duration_option("interval", options.interval);
  constexpr int slot_limit = max_slots;
  if (options.slots < 1 || options.slots > slot_limit) {
    throw InvalidOption(reworded(fmt::format("LockOptions::slots is {}; it must be from 1 to {}",
                                             options.slots, slot_limit)));
  }
  if (options.slots > 1 && options.mode == Mode::shared)
    reject_shared_mode_with_slots(options.slots);
  if (options.max_wait.count() < 0) {
    throw InvalidOption(
        fmt::format("LockOptions::max_wait is {} ms; it must be 0 (no limit) or more",
                    options.max_wait.count()));
  }
  if (options.max_pending < 0) {
    throw InvalidOption(fmt::format(
        "LockOptions::max_pending is {}; it must be 0 (no limit) or more", options.max_pending));
  }
  if (options.max_hold.count() != 0 && options.max_hold < options.timeout) {
    throw InvalidOption(reworded(fmt::format(
        "LockOptions::max_hold is {} ms; it must be 0 (no limit) or at least LockOptions::timeout, "
        "{} ms",
        options.max_hold.count(), options.timeout.count())));
  }
  if (options.note.size() > max_note_size) {
    throw InvalidOption(reworded(fmt::format("LockOptions::note has {} bytes, but the limit is {}",
                                             options.note.size(), max_note_size)));
  }
  if (options.majority) check_majority_options(options, type);
  if (options.at_least.count() > 0 && has_named_owner(options, type)) {
    throw InvalidOption(reworded(
        "LockOptions::at_least cannot be combined with a named owner, because its other members "
        "could still acquire the lock"));
  }
}

}  // namespace memcachedlock::detail
