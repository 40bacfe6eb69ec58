// The majority locks that each thread may enter again, for with_rlock().
#pragma once

#include "acquire/thread_driver.hpp"
#include "majority/majority_acquire.hpp"

namespace memcachedlock::detail {

/// Enters the lock once more if the calling thread holds it. Otherwise calls acquire_majority().
MajorityOrBusy enter_majority(const SharedSpec& whole, ThreadWait& wait);

}  // namespace memcachedlock::detail
