// What belongs to a server ends with its last client.
#include <gtest/gtest.h>

#include <filesystem>
#include <future>
#include <iterator>
#include <memcachedlock/detail/event_loop/async_acquire.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>

#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace last_client_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

auto entries_in(const char* folder) {
  return std::distance(std::filesystem::directory_iterator(folder), {});
}

/// Needs the threads and the notification socket of the server.
void wait_on_a_loop(const mcl::MemcachedClient& client) {
  mcl::Lock reader(client, "key", {.renew = true});
  mcl::Lock writer(client, "key");
  reader.lock_shared();
  const auto held = std::make_shared<std::promise<bool>>();
  mcl::detail::AsyncAcquire(writer, std::nullopt, [held](const std::exception_ptr&, bool is_held) {
    held->set_value(is_held);
  }).start();
  EXPECT_TRUE(eventually([&] { return !mcl::inspect(client, "key").value().waiters.empty(); }));
  reader.unlock_shared();
  EXPECT_TRUE(held->get_future().get());
  EXPECT_EQ(writer.release(), mcl::Release::released);
}

TEST(LastClient, TakesDescriptorsAndThreadsWithIt) {
  const auto descriptors = entries_in("/proc/self/fd");
  const auto threads = entries_in("/proc/self/task");
  for (int test = 0; test < 20; ++test) {
    const mcl::testing::Server server;
    wait_on_a_loop(patient_client(server.address()));
  }
  EXPECT_TRUE(eventually([&] { return entries_in("/proc/self/fd") <= descriptors; }));
  // Two threads serve all servers, and a sanitizer may have one.
  EXPECT_TRUE(eventually([&] { return entries_in("/proc/self/task") <= threads + 3; }));
}

TEST(LastClient, EndsTheRemovalsAtAServerThatIsGone) {
  const auto descriptors = entries_in("/proc/self/fd");
  {
    mcl::testing::Server server;
    const mcl::MemcachedClient client = patient_client(server.address());
    wait_on_a_loop(client);
    mcl::LockSet set(client, {"a", "b"}, {.timeout = 1h});
    set.lock();
    server.stop();
  }
  EXPECT_TRUE(eventually([&] { return entries_in("/proc/self/fd") <= descriptors; }));
}

TEST(LastClient, LeavesThemToAnotherClientOfTheServer) {
  const mcl::testing::Server server;
  wait_on_a_loop(patient_client(server.address()));
  const mcl::MemcachedClient lasting = patient_client(server.address());
  wait_on_a_loop(lasting);
  wait_on_a_loop(patient_client(server.address()));
  wait_on_a_loop(lasting);
}

}  // namespace
}  // namespace last_client_test
