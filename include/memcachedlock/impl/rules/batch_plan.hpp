// Decides which keys of a set share the next request (PROTOCOL.md, "Rules of sets").
#pragma once

#include <algorithm>
#include <cassert>
#include <concepts>
#include <cstddef>
#include <vector>

namespace memcachedlock::detail {

/// The next request of one key.
struct UnsentRequest {
  std::size_t key_index = 0;
  const void* server_id = nullptr;
  /// Whether the server has just timed out, and another timeout would fail the whole set.
  bool is_likely_to_fail_set = false;
};

enum class Patience { can_wait, cannot_wait };

/// Returns the requests of the next batch, which are all for one server. `requests` must be in key
/// order, and end before the first key that must wait.
template <std::derived_from<UnsentRequest> Request>
std::vector<Request> plan_batch(std::vector<Request> requests, Patience patience) {
  assert(std::ranges::is_sorted(requests, {}, &UnsentRequest::key_index));
  if (requests.empty()) return requests;

  // A server that probably hangs comes first, so that no other key is held during its timeout.
  const auto suspect = std::ranges::find(requests, true, &UnsentRequest::is_likely_to_fail_set);
  const Request first = suspect != requests.end() ? *suspect : requests.front();

  // Callers that cannot wait compete for the first key alone. Otherwise they could split the keys
  // among themselves and all fail.
  if (patience == Patience::cannot_wait && first.key_index == 0) return {first};

  std::erase_if(requests, [&](const Request& each) { return each.server_id != first.server_id; });
  return requests;
}

}  // namespace memcachedlock::detail
