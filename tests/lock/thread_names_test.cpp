// The library's threads have names.
#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <future>
#include <set>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/local_server.hpp"

namespace thread_names_test {
namespace {

namespace mcl = memcachedlock;

std::set<std::string> thread_names() {
  std::set<std::string> names;
  for (const auto& task : std::filesystem::directory_iterator("/proc/self/task")) {
    std::string name;
    if (std::ifstream(task.path() / "comm") >> name) names.insert(name);
  }
  return names;
}

TEST(ThreadNames, ShowWhichThreadsBelongToTheLibrary) {
  std::set<std::string> expected = thread_names();
  expected.insert({"mcl-test-server", "mcl-lease", "mcl-renewing", "mcl-watching", "mcl-watchdog",
                   "mcl-callbacks"});

  const mcl::testing::Server server;
  const mcl::LockedWorker worker(mcl::MemcachedClient(server.address()), "leader",
                                 [](const mcl::Lease& lease, const std::stop_token& stop) {
                                   (void)lease.lost();
                                   (void)eventually([&] { return stop.stop_requested(); });
                                 });
  std::set<std::string> seen;
  EXPECT_TRUE(eventually([&] {
    seen.merge(thread_names());
    return std::ranges::includes(seen, expected);
  })) << testing::PrintToString(seen);
}

// A child process or a thread that the function starts inherits this name.
TEST(ThreadNames, LeaveTheWorkerFunctionUnderTheNameOfTheApplication) {
  const auto own_name = [] {
    std::string name;
    std::ifstream("/proc/thread-self/comm") >> name;
    return name;
  };
  std::promise<std::string> name_in_worker;
  const mcl::testing::Server server;
  const mcl::LockedWorker worker(mcl::MemcachedClient(server.address()), "leader",
                                 [&](const mcl::Lease& /*lease*/, const std::stop_token& stop) {
                                   name_in_worker.set_value(own_name());
                                   (void)eventually([&] { return stop.stop_requested(); });
                                 });
  EXPECT_EQ(name_in_worker.get_future().get(), own_name());
}

}  // namespace
}  // namespace thread_names_test
