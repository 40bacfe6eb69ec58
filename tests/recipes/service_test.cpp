// Runs the recipes for services through shutdown, crashes, lock loss and memcached failures.
// The examples' headers are included first, so that they stay outside the namespaces below.
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/thread_pool.hpp>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <exception>
#include <filesystem>
#include <fstream>
#include <functional>
#include <future>
#include <iterator>
#include <memory>
#include <mutex>
#include <random>
#include <stdexcept>
#include <stop_token>
#include <string>
#include <system_error>
#include <thread>
#include <utility>
#include <vector>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wreturn-type"
namespace callbacks {
#include "callbacks.cpp"
}
namespace service {
#include "service.cpp"
}
#pragma GCC diagnostic pop

namespace {

using namespace std::chrono_literals;
using service::Documents;

constexpr const char* key = "documents/1";

int append(const Documents& documents, const std::string& text, const std::stop_token& stop = {}) {
  return service::handle(
      documents, 1, [&](const std::string& old) { return old + text; }, stop);
}

/// Retries as an HTTP client would, so a failed request that did write shows up as a duplicate.
bool append_eventually(const Documents& documents, const std::string& text) {
  return eventually([&] { return append(documents, text) == 200; });
}

/// The parameter selects the write of an edit (1 or 2) during which the fault occurs.
struct GuardedService : testing::TestWithParam<int> {
  GuardedService() { options.timeout = patience; }

  /// Returns a newly started instance of the service.
  Documents instance() const { return {new_client(), directory.path(), options}; }

  Documents instance_with(const std::function<void()>& fault) const {
    return {client, directory.path(), options,
            [fault, writes = 0](const service::Path& path, const std::string& text) mutable {
              service::write_file(path, text);
              if (++writes == GetParam()) fault();
            }};
  }

  memcachedlock::MemcachedClient new_client() const {
    return patient_client(server.address(), {.restart_window = 2s});
  }

  /// Starts a process that raises `signal` during an edit, and expects that edit to fail.
  pid_t interrupted_process(int signal) const {
    return in_child([this, signal] {
      bool has_raised = false;
      const auto documents = instance_with([&] { has_raised = raise(signal) == 0; });
      int status = 0;
      return eventually([&] {
               status = append(documents, "stale");
               return has_raised;
             }) &&
             status == 503;
    });
  }

  memcachedlock::testing::Server server;
  memcachedlock::MemcachedClient client = new_client();
  memcachedlock::LockOptions options = service::lock_options;
  TemporaryDirectory directory;
};

INSTANTIATE_TEST_SUITE_P(Write, GuardedService, testing::Values(1, 2));

TEST_P(GuardedService, ShutdownFinishesTheEditAndRejectsTheNext) {
  std::stop_source shutdown;
  const auto documents = instance_with([&] { shutdown.request_stop(); });
  EXPECT_EQ(append(documents, "a", shutdown.get_token()), 200);
  EXPECT_EQ(append(documents, "b", shutdown.get_token()), 503);
  EXPECT_EQ(documents.read(1), "a");
}

TEST(GuardedServiceStartup, ContinuesWhileMemcachedIsDown) {
  memcachedlock::testing::Server server;
  server.stop();
  EXPECT_NO_THROW(service::await_restart_guard(patient_client(server.address())));
}

TEST_P(GuardedService, AConcurrentEditTimesOut) {
  const auto documents = instance_with([&] {
    EXPECT_EQ(std::async(std::launch::async, [&] { return append(instance(), "b"); }).get(), 429);
  });
  EXPECT_EQ(append(documents, "a"), 200);
  EXPECT_EQ(documents.read(1), "a");
}

TEST_P(GuardedService, AFailedWriteLeavesTheDocumentUnchanged) {
  const auto documents = instance_with([] { throw std::runtime_error("the disk is full"); });
  EXPECT_EQ(append(documents, "a"), 500);
  EXPECT_TRUE(append_eventually(documents, "b"));
  EXPECT_EQ(documents.read(1), "b");
}

TEST_P(GuardedService, LockLossLeavesTheDocumentUnchanged) {
  const auto documents = instance_with([&] {
    memcachedlock::RLock lock(client, key, options);
    const std::lock_guard guard(lock);
    server.take_away(key);
    EXPECT_FALSE(lock.extend());
  });
  EXPECT_EQ(append(documents, "a"), 503);
  EXPECT_EQ(documents.read(1), "");
}

TEST_P(GuardedService, AKilledProcessLeavesNoPartialEdit) {
  options.timeout = 2s;
  EXPECT_FALSE(ended_well(interrupted_process(SIGKILL)));
  EXPECT_TRUE(append_eventually(instance(), "b"));
  EXPECT_EQ(instance().read(1), "b");
}

TEST_P(GuardedService, AProcessSuspendedOverARestartOverwritesNothing) {
  options.timeout = 3s;  // outlasts the restart pause, so only the guard protects the holder
  service::await_restart_guard(client);  // a new client would wait only for `restart_window`
  const pid_t child = interrupted_process(SIGSTOP);
  int status = 0;
  ASSERT_EQ(waitpid(child, &status, WUNTRACED), child);
  ASSERT_TRUE(WIFSTOPPED(status));

  server.restart();
  const Documents documents(client, directory.path(), options);
  EXPECT_TRUE(append_eventually(documents, "a"));
  EXPECT_TRUE(append_eventually(documents, "b"));
  kill(child, SIGCONT);
  EXPECT_TRUE(ended_well(child));
  EXPECT_EQ(documents.read(1), "ab");
}

TEST_P(GuardedService, ARestartLetsTheHolderFinishAndBlocksLaterEdits) {
  const auto documents = instance_with([&] { server.restart(); });
  EXPECT_EQ(append(documents, "a"), 200);
  EXPECT_EQ(append(documents, "b"), 503);
  EXPECT_EQ(documents.read(1), "a");
}

TEST_P(GuardedService, APauseBeyondTheLeaseFailsTheEdit) {
  options.timeout = 2s;
  client = memcachedlock::MemcachedClient(server.address(), {.restart_window = test_window});
  bool is_paused = false;
  const auto documents = instance_with([&] {
    server.pause();
    is_paused = true;
    memcachedlock::RLock lock(client, key, options);
    const std::lock_guard guard(lock);
    EXPECT_TRUE(eventually([&] { return !lock.owns_lock(); }));
  });
  ASSERT_TRUE(eventually([&] { return append(documents, "a") == 503 && is_paused; }));

  server.resume();
  EXPECT_TRUE(append_eventually(documents, "b"));
  EXPECT_EQ(documents.read(1), "b");
}

TEST_P(GuardedService, MajorityLocksContinueThroughARestart) {
  std::array<memcachedlock::testing::Server, 2> others;
  client = patient_client(server.address() + "," + others[0].address() + "," + others[1].address());
  options.majority = true;
  options.max_wait = patience / 2;  // shorter than the restart guard
  const auto documents = instance_with([&] { server.restart(); });
  EXPECT_EQ(append(documents, "a"), 200);
  EXPECT_EQ(append(documents, "b"), 200);
  EXPECT_EQ(documents.read(1), "ab");
}

TEST(GuardedServiceOnMemcached, StoresExactlyTheAcknowledgedEdits) {
  LocalServer server;
  const TemporaryDirectory directory;
  auto options = service::lock_options;
  options.timeout = 2s;
  const auto instance = [&] {
    const memcachedlock::MemcachedClient client(server.address(), {.restart_window = 2s});
    return Documents(client, directory.path(), options);
  };
  std::atomic<std::size_t> stored = 0;
  std::atomic<std::size_t> failed = 0;
  const auto write = [&](const std::stop_token& stop) {
    for (const auto documents = instance(); !stop.stop_requested();) {
      const int status = append(documents, "x", stop);
      if (status == 200) ++stored;
      if (status == 503) ++failed;
      std::this_thread::sleep_for(10ms);
    }
  };
  const auto rises = [](const std::atomic<std::size_t>& count) {
    return eventually([&, before = count.load()] { return count > before + 3; });
  };

  std::vector<std::jthread> writers;
  for (int i = 0; i < 3; ++i) writers.emplace_back(write);
  EXPECT_TRUE(rises(stored));
  server.pause();
  EXPECT_TRUE(rises(failed));
  server.resume();
  EXPECT_TRUE(rises(stored));
  server.stop();
  server.start();
  for (auto& writer : writers) {  // a rolling deploy
    writer = std::jthread(write);
    EXPECT_TRUE(rises(stored));
  }
  writers.clear();
  EXPECT_EQ(instance().read(1).size(), stored);
}

struct CallbackService : testing::Test {
  /// Sends a request whose work succeeds immediately, unless `work` is given.
  std::future<int> send(const callbacks::Work& work = [](auto&, auto& done) { done(200); }) {
    const auto status = std::make_shared<std::promise<int>>();
    auto response = status->get_future();
    requests.handle(key, work, [status](int value) { status->set_value(value); });
    return response;
  }

  memcachedlock::testing::Server server;
  std::promise<callbacks::Callback> commit;
  callbacks::LockedRequests requests{patient_client(server.address())};
};

TEST_F(CallbackService, HoldsTheLockUntilTheCommitAndShedsLoad) {
  auto first = send([&](auto&, auto& done) { commit.set_value(done); });
  const auto finish_commit = commit.get_future().get();
  std::array<std::future<int>, 7> waiters;
  for (auto& waiter : waiters) waiter = send();
  EXPECT_EQ(send().get(), 429);
  for (auto& waiter : waiters) EXPECT_EQ(waiter.wait_for(0s), std::future_status::timeout);

  finish_commit(200);
  EXPECT_EQ(first.get(), 200);
  for (auto& waiter : waiters) EXPECT_EQ(waiter.get(), 200);
}

TEST_F(CallbackService, ReportsLockLossAndOutages) {
  const auto lose_lock = [&](auto&, auto& done) {
    server.take_away(key);
    done(200);
  };
  EXPECT_EQ(send(lose_lock).get(), 500);
  server.stop();
  EXPECT_EQ(send().get(), 503);
}

}  // namespace
