// Nothing hangs because of signals, callbacks, many threads, or the end of the process.
#include <gtest/gtest.h>
#include <sys/time.h>
#include <unistd.h>

#include <atomic>
#include <csignal>
#include <cstdlib>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "memcachedlock/detail/event_loop/async_acquire.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace liveness_test {
namespace {

class Liveness : public testing::Test {
 protected:
  Liveness() {
    options.restart_window = test_window;
    options.observer = recorder;
  }
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(server.address(), options);
  }
  LocalServer server;
  mcl::ClientOptions options{.connect_timeout = patience, .operation_timeout = patience};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
};

// Fault: signals come while a request waits for a server that hangs. Promise: the request ends at
// its limit, and no earlier.
TEST_F(Liveness, SignalsChangeNoLimit) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    options.protocol = protocol;
    options.operation_timeout = 600ms;
    EXPECT_TRUE(ended_well(in_child([&] {
      const auto shared = client();
      mcl::Lock lock(shared, "key");
      std::signal(SIGALRM, [](int) {});
      const itimerval often{{0, 20'000}, {0, 20'000}};
      setitimer(ITIMER_REAL, &often, nullptr);
      server.pause();
      const auto began = std::chrono::steady_clock::now();
      try {
        (void)lock.try_lock();
        return false;
      } catch (const mcl::Unavailable&) {
      }
      return std::chrono::steady_clock::now() - began >= 550ms;  // not before its limit
    })));
    server.resume();
  }
}

TEST_F(Liveness, ManyThreadsOnFewConnectionsAreAllServed) {
  options.connections = 2;
  const auto shared = client();
  std::atomic<int> unavailable{0};
  std::vector<std::thread> threads;
  for (int i = 0; i < 200; ++i) {
    threads.emplace_back([&, i] {
      for (int round = 0; round < 20 && unavailable == 0; ++round) {
        try {
          mcl::Lock lock(shared, "k" + std::to_string(i));
          lock.lock();
        } catch (const mcl::Unavailable&) {
          ++unavailable;
        }
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  EXPECT_EQ(unavailable, 0);
}

// Promise: background threads do not block the signals of a crash, so that the program's handler
// runs.
TEST_F(Liveness, ACrashInTheBackgroundFindsItsHandler) {
  EXPECT_TRUE(ended_well(in_child([&] {
    struct Crashing : mcl::Observer {
      void on_event(const mcl::Event& event) override {
        const bool is_lost = event.kind == mcl::EventKind::lost;  // comes first on a busy machine
        if (is_lost || event.kind == mcl::EventKind::extended) (void)std::raise(SIGSEGV);
      }
    };
    std::signal(SIGSEGV, [](int) { _exit(0); });
    options.observer = std::make_shared<Crashing>();
    mcl::Lock lock(client(), "key", {.timeout = 200ms, .renew = true});
    lock.lock();
    std::this_thread::sleep_for(60s);
    return false;
  })));
}

/// A static object that is made before those of the library, and so destroyed after them.
class AtExit {
 public:
  static void set(std::function<void()> what) { instance().what_ = std::move(what); }

 private:
  static AtExit& instance() {
    static AtExit all;
    return all;
  }
  ~AtExit() {
    if (what_) what_();
  }
  std::function<void()> what_;
};

bool exits_well(const std::function<void()>& body) {
  return ended_well(in_child([&]() -> bool {
    alarm(60);  // ends a process that hangs
    AtExit::set([] {});
    body();
    std::exit(0);
  }));
}

TEST_F(Liveness, ExitEndsWithAsyncWaitsPending) {
  mcl::Lock holder(client(), "key", {.timeout = 1h});
  holder.lock();
  EXPECT_TRUE(exits_well([&] {
    const auto shared = std::make_shared<mcl::MemcachedClient>(client());
    for (int i = 0; i < 3; ++i) {
      // Never destroyed, as objects of an event loop that still runs at exit().
      static auto& locks = *new std::deque<mcl::Lock>;
      static auto& acquires = *new std::deque<mcl::detail::AsyncAcquire>;
      locks.emplace_back(*shared, "key");
      acquires.emplace_back(locks.back(), std::nullopt, [](const std::exception_ptr&, bool) {});
      acquires.back().start();
    }
    EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 3; }));
  }));
}

/// Calls exit() during a request of the thread that armed it.
class ExitsInARequest : public mcl::Observer {
 public:
  void arm() { by_ = std::this_thread::get_id(); }
  void on_event(const mcl::Event& /*event*/) override {}
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
    if (std::this_thread::get_id() == by_) std::exit(0);
  }

 private:
  std::thread::id by_;
};

// Promise: exit() does not wait for a mutex that the calling thread has locked.
TEST_F(Liveness, ExitMayBeCalledInARequestOfARenewedLock) {
  for (const bool extends : {true, false}) {
    EXPECT_TRUE(exits_well([&] {
      const auto exits = std::make_shared<ExitsInARequest>();
      options.observer = exits;
      static auto& lock = *new mcl::Lock(client(), "key", {.timeout = 1h, .renew = true});
      lock.lock();
      exits->arm();
      (void)(extends ? lock.extend() : lock.release() == mcl::Release::released);
    }));
    server.ask("delete memcachedlock:key");
  }
}

/// Enters the lock again whose request was just answered.
class EntersAgain : public mcl::Observer {
 public:
  void on_event(const mcl::Event& /*event*/) override {}
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
    if (lock == nullptr) return;
    mcl::RLock& again = *std::exchange(lock, nullptr);
    again.lock();
    extended = again.extend();
    again.unlock();
  }
  mcl::RLock* lock = nullptr;
  bool extended = false;
};

TEST_F(Liveness, AnObserverMayUseTheLockThatIsAskedFor) {
  const auto enters = std::make_shared<EntersAgain>();
  options.observer = enters;
  mcl::RLock lock(client(), "key");
  mcl::RLock again(client(), "key");
  lock.lock();
  enters->lock = &again;
  EXPECT_TRUE(lock.extend());
  EXPECT_TRUE(enters->extended);
}

TEST_F(Liveness, ALossCallbackMayCallExit) {
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    alarm(60);
    mcl::Lock lock(client(), "key", {.timeout = 200ms, .renew = false});
    lock.lock();
    const std::stop_callback on_loss(lock.lost(), [] { std::exit(0); });
    while (true) pause();
  })));
}

TEST_F(Liveness, AStaticDestructorMayUseALock) {
  EXPECT_TRUE(exits_well([&] {
    auto lock = std::make_shared<mcl::Lock>(client(), "key");
    lock->lock();
    lock->unlock();
    AtExit::set([lock, this] {
      lock->lock();
      const std::string record = server.get("memcachedlock:key");
      if (record.find(":" + std::to_string(getpid()) + ":") == std::string::npos) _exit(1);
      if (lock->release() != mcl::Release::released) _exit(2);
    });
  }));
}

}  // namespace
}  // namespace liveness_test
