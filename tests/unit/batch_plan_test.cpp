// Which requests of a set share the next batch.
#include "rules/batch_plan.hpp"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace batch_plan_test {
namespace {

namespace detail = memcachedlock::detail;
using enum detail::Patience;

TEST(BatchPlan, TakesTheRequestsOfOneServer) {
  struct Case {
    const char* name;
    /// The server of each key. `B` is `b` if it is likely to fail the set, and `-` has no request.
    std::string servers;
    detail::Patience patience;
    std::vector<std::size_t> batch;
  };
  const std::vector<Case> cases{{"nothing to send", "--", can_wait, {}},
                                {"one server", "aaa", can_wait, {0, 1, 2}},
                                {"the first request's server", "-baab", can_wait, {1, 4}},
                                {"a server that hangs", "aBaB", can_wait, {1, 3}},
                                {"the first key of a try_lock()", "aaba", cannot_wait, {0}},
                                {"its later keys", "-aba", cannot_wait, {1, 3}},
                                {"its server that hangs", "aBaB", cannot_wait, {1, 3}}};
  const char a = 'a';
  const char b = 'b';
  for (const Case& one : cases) {
    std::vector<detail::UnsentRequest> requests;
    for (std::size_t index = 0; index < one.servers.size(); ++index) {
      const char server = one.servers[index];
      if (server != '-') requests.push_back({index, server == 'a' ? &a : &b, server == 'B'});
    }
    std::vector<std::size_t> batch;
    for (const auto& request : detail::plan_batch(requests, one.patience))
      batch.push_back(request.key_index);
    EXPECT_EQ(batch, one.batch) << one.name;
  }
}

}  // namespace
}  // namespace batch_plan_test
