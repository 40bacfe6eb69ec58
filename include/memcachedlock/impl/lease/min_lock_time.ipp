#include "min_lock_time.hpp"

#include <algorithm>
#include <iterator>
#include <vector>

#include "../base/event_buffer.hpp"
#include "../base/text.hpp"
#include "retry_task.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// Returns whether the key must stay locked for the minimum lock time (LockOptions::at_least), but
/// its entry in memcached would expire before then.
bool needs_min_lock_time_reservation(SingleLease& lease) {
  return lease.reservation().is_for_min_lock_time() && lease.state() == KeyLease::State::reserved &&
         lease.valid_until() < lease.at_least_end();
}

void warn_of_unmet_min_lock_time(SingleLease& lease) noexcept {
  lease.routed_lock().warn(
      WarningKind::early_end,
      "{} did not confirm the minimum lock time of \"{}\", so the key may become free "
      "when its lease expires, and the job may run again",
      lease.routed_lock().server().name(), lease.spec().key.text());
}

}  // namespace

void reserve_for_min_lock_time(std::span<ReleaseCall> calls) noexcept {
  const auto mark_unavailable = [](ReleaseCall& call, const std::exception& error) {
    call.outcome = Release::unavailable;
    call.error = text_or_out_of_memory([&] { return error.what(); });
  };
  std::vector<RenewalCall> renewals;
  for (std::size_t index = 0; index < calls.size(); ++index) {
    if (!calls[index].should_stay_reserved) continue;
    const SingleLease& lease = *calls[index].replica;
    const auto remaining = std::max(
        std::chrono::ceil<milliseconds>(lease.at_least_end() - Clock::now()), milliseconds(0));
    try {
      RenewalCall& renewal = renewals.emplace_back();
      renewal.replica = calls[index].replica;
      renewal.key_index = index;
      renewal.length = std::min<milliseconds>(
          remaining + std::chrono::seconds(1),
          std::max(lease.renewal_policy().length(), lease.spec().options.at_least));
    } catch (const std::bad_alloc& error) {
      mark_unavailable(calls[index], error);
    }
  }
  if (renewals.empty()) return;

  const auto reservation_began_at = Clock::now();
  SingleLease::renew(renewals, RenewalKind::reservation);
  for (const RenewalCall& renewal : renewals) {
    try {
      if (renewal.error) std::rethrow_exception(renewal.error);
      // If the response took longer than the reservation lasts, a missing entry does not prove that
      // the lock was lost, because the reservation may simply have expired.
      if (!renewal.was_renewed && Clock::now() - reservation_began_at >= renewal.length)
        throw Unavailable("no response within the minimum lock time");
      calls[renewal.key_index].outcome = renewal.was_renewed ? Release::released : Release::lost;
    } catch (const std::exception& error) {
      mark_unavailable(calls[renewal.key_index], error);
    }
  }
}

void retry_failed_reservations(std::span<const ReleaseCall> calls) noexcept {
  const auto has_reservation_failed = [](const ReleaseCall& call) {
    return call.outcome == Release::unavailable && needs_min_lock_time_reservation(*call.replica);
  };
  try {
    std::vector<ReleaseCall> failed_calls;
    std::ranges::copy_if(calls, std::back_inserter(failed_calls), has_reservation_failed);
    if (failed_calls.empty()) return;

    Server& server = calls.front().replica->routed_lock().server();
    const auto task = std::make_shared<RetryTask>(
        server.address(),
        [pending = std::move(failed_calls)](bool is_within_exit_deadline) mutable {
          const EventBuffer buffer;
          std::erase_if(pending, [](const ReleaseCall& call) {
            return !needs_min_lock_time_reservation(*call.replica);
          });
          for (ReleaseCall& call : pending)
            call.should_stay_reserved =
                is_within_exit_deadline && Clock::now() < call.replica->valid_until();
          reserve_for_min_lock_time(pending);
          std::erase_if(pending, [](const ReleaseCall& call) {
            if (call.should_stay_reserved && call.outcome == Release::unavailable) return false;
            if (call.outcome != Release::released) warn_of_unmet_min_lock_time(*call.replica);
            return true;
          });
          return pending.empty();
        });
    task->schedule_on(server.acquire_scheduler());
  } catch (const std::exception&) {  // Out of threads or memory.
    for (const ReleaseCall& call : calls) {
      if (has_reservation_failed(call)) warn_of_unmet_min_lock_time(*call.replica);
    }
  }
}

}  // namespace memcachedlock::detail
