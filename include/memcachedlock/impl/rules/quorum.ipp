#include "quorum.hpp"

#include <algorithm>

namespace memcachedlock::detail {

Clock::time_point end_of_quorum(std::array<Clock::time_point, max_replicas> ends) {
  std::ranges::sort(ends);
  return ends[max_replicas - replicas_in_quorum];
}

}  // namespace memcachedlock::detail
