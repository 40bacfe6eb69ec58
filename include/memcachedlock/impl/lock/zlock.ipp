#include "memcachedlock/zlock.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <random>

#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

FirstLease first_lease_of(const ZLockOptions& options, LeaseIs lease) noexcept {
  if (options.first_lease.count() > 0) return {options.first_lease};

  // A stall may end a short lease. That must cost no more than a conflict, as an outage does.
  const bool may_run_unlocked = options.on_unavailable == OnUnavailable::proceed &&
                                options.restart_guard == RestartGuard::off;
  const bool relies_on_lease =
      lease == LeaseIs::visible || options.renew || options.until_transaction_ends != nullptr;
  const bool is_short_already = options.timeout <= std::chrono::seconds(1);
  if (!may_run_unlocked || relies_on_lease || is_short_already) return {};

  // The first renewal is due after a third of this time, so a usual write needs none.
  return {.length = std::chrono::milliseconds(400), .is_hidden = true};
}

void check_zlock_options(const ZLockOptions& options) {
  if (options.first_lease.count() < 0) {
    throw InvalidOption(
        fmt::format("ZLockOptions::first_lease is {} ms; it must be 0 (the default) or more",
                    options.first_lease.count()));
  }
  if (options.max_attempts < 1) {
    throw InvalidOption(fmt::format("ZLockOptions::max_attempts is {}; it must be at least 1",
                                    options.max_attempts));
  }
  const bool is_used = options.transaction == Transaction::outside;
  if (options.reservation.count() <= 0 || (is_used && options.reservation > options.timeout)) {
    throw InvalidOption(
        fmt::format("ZLockOptions::reservation is {} ms; it must be more than 0 and, with "
                    "Transaction::outside, no longer than the timeout, {} ms",
                    options.reservation.count(), options.timeout.count()));
  }
}

std::chrono::milliseconds retry_pause(int attempt) {
  thread_local std::minstd_rand random(std::random_device{}());
  const int longest = std::min(1 << std::min(attempt, 6), 50);
  return std::chrono::milliseconds(std::uniform_int_distribution<int>(0, longest)(random));
}

}  // namespace memcachedlock::detail
