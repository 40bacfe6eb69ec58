#include "exit_leases.hpp"

#include <atomic>
#include <cstdlib>
#include <new>
#include <vector>

#include "../platform/process.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

constinit PerProcessForever<std::vector<std::weak_ptr<KeyLease>>> leases_of_exiting_thread;

void record_leases_of_exiting_thread() noexcept try {
  const auto leases = own_leases();
  // A static destructor that waits for one of these keys gets it when the lease expires. It must
  // not take the wait for a deadlock, because WouldDeadlock would terminate the process.
  for (const auto& lease : leases)
    lease->self_wait.holder = KeyLease::SelfWait::Holder::unknown_thread;
  (void)leases_of_exiting_thread.get(leases.begin(), leases.end());
} catch (const std::bad_alloc&) {
  // The leases are renewed until `max_hold` has elapsed or the process has exited.
}

}  // namespace

void record_leases_at_exit() noexcept {
  static std::atomic<bool> is_registered{false};
  if (!is_registered.load() && !is_registered.exchange(true))
    std::atexit(record_leases_of_exiting_thread);
}

void let_lease_of_exiting_thread_expire(const LockSpec& wanted_lock,
                                        Clock::time_point waiting_since) noexcept {
  const auto* const leases = leases_of_exiting_thread.find();
  if (leases == nullptr || Clock::now() < waiting_since + std::chrono::seconds(1)) return;
  for (const auto& weak_lease : *leases) {
    const auto lease = weak_lease.lock();
    if (!lease || !lease->spec().is_same_lock(wanted_lock)) continue;
    lease->known_loss_cause =
        "the exiting thread held the lock while another call needed it; release locks before exit";
    lease->limit_renewal(lease->valid_until());
  }
}

}  // namespace memcachedlock::detail
