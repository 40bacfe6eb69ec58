// Decides which keys of a set share the next request (PROTOCOL.md, "Rules of sets"). The choice is
// a pure function, so it reads no clock and sends no request.
#pragma once

#include <algorithm>
#include <cassert>
#include <cstddef>
#include <vector>

#include "../acquire/key_acquire.hpp"

namespace memcachedlock::detail {

/// The next request of one key.
struct UnsentRequest {
  std::size_t key_index = 0;
  Server* server = nullptr;  ///< is only compared
  /// Whether the server has just timed out, and another timeout would fail the whole set.
  bool is_likely_to_fail_set = false;
  SingleAcquire* acquire = nullptr;  ///< identifies the request to the caller
};

enum class Patience { can_wait, cannot_wait };

/// Returns the requests of the next batch, which are all for one server. `requests` must be in key
/// order, and end before the first key that must wait.
inline std::vector<UnsentRequest> plan_batch(std::vector<UnsentRequest> requests,
                                             Patience patience) {
  assert(std::ranges::is_sorted(requests, {}, &UnsentRequest::key_index));
  if (requests.empty()) return requests;

  // A server that probably hangs comes first, so that no other key is held during its timeout.
  const auto suspect = std::ranges::find(requests, true, &UnsentRequest::is_likely_to_fail_set);
  const UnsentRequest first = suspect != requests.end() ? *suspect : requests.front();

  // Callers that cannot wait compete for the first key alone. Otherwise they could split the keys
  // among themselves and all fail.
  if (patience == Patience::cannot_wait && first.key_index == 0) return {first};

  std::erase_if(requests, [&](const UnsentRequest& each) { return each.server != first.server; });
  return requests;
}

}  // namespace memcachedlock::detail
