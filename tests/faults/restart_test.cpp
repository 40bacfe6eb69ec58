// Real servers that restart, or lose their items or connections, while locks are held.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace restart_test {
namespace {

class Restart : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient client() const {
    return patient_client(server.address(), options);
  }
  void restart() {
    server.stop();
    server.start();
  }
  LocalServer server;
  mcl::ClientOptions options;
};

mcl::LockOptions with_guard(mcl::RestartGuard guard) {
  return {.timeout = 1h, .renew = false, .restart_guard = guard};
}

TEST_F(Restart, AFlushIsARestart) {
  const auto known = client();
  mcl::Lock holder(known, "key", with_guard(mcl::RestartGuard::known));
  holder.lock();
  server.flush({"key"});
  EXPECT_FALSE(mcl::Lock(known, "other", with_guard(mcl::RestartGuard::known)).try_lock());
  EXPECT_TRUE(holder.extend());
}

TEST_F(Restart, HoldersComeBackAndANewClientGetsOnlyFreeKeys) {
  const mcl::LockOptions lasting{.timeout = 1h};
  mcl::Lock writer(client(), "written", lasting);
  mcl::Lock reader(client(), "read", lasting);
  writer.lock();
  reader.lock_shared();
  restart();
  for (const std::string key : {"written", "read"})
    ASSERT_TRUE(eventually([&] { return server.get("memcachedlock:" + key) != ""; }));
  EXPECT_TRUE(writer.extend());
  EXPECT_TRUE(reader.extend());
  EXPECT_FALSE(mcl::Lock(client(), "written").try_lock());
  EXPECT_FALSE(mcl::Lock(client(), "read").try_lock());
  EXPECT_FALSE(mcl::Lock(client(), "free", with_guard(mcl::RestartGuard::strict)).try_lock());
  EXPECT_TRUE(mcl::Lock(client(), "free").try_lock());
  EXPECT_EQ(writer.release(), mcl::Release::released);
  EXPECT_EQ(reader.release(), mcl::Release::released);
}

// Fault: CAS ids begin again after a restart, so the next holder's may equal that of the one
// before. Promise: a release or extension by the former holder leaves the next one alone.
TEST_F(Restart, ACasIdFromBeforeTheRestartIsNotTakenForTheNextHolders) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    for (const bool extend : {false, true}) {
      restart();
      options.protocol = protocol;
      mcl::Lock before(client(), "key", with_guard(mcl::RestartGuard::off));
      before.lock();
      restart();
      mcl::Lock next(client(), "key", with_guard(mcl::RestartGuard::off));
      next.lock();
      ASSERT_EQ(next.fencing_token().sequence, before.fencing_token().sequence);
      if (extend) {
        EXPECT_FALSE(before.extend());
        EXPECT_FALSE(before.owns_lock());
      }
      EXPECT_EQ(before.release(), mcl::Release::lost);
      EXPECT_TRUE(next.extend());
      EXPECT_EQ(next.release(), mcl::Release::released);
    }
  }
}

TEST_F(Restart, TokensRiseOverARestart) {
  const auto known = client();
  mcl::FencingToken last;
  for (int round = 0; round < 4; ++round) {
    mcl::Lock lock(round % 2 == 0 ? known : client(), "key", with_guard(mcl::RestartGuard::off));
    lock.lock();
    EXPECT_GT(lock.fencing_token(), last);
    last = lock.fencing_token();
    server.stop();
    server.start_with_rising_tokens();
  }
}

// Fault: a process forks, and then the server restarts. Promise: the child waits for the leases
// that its parent knew of.
TEST_F(Restart, AForkedChildKnowsWhatItsParentKnew) {
  const auto known = client();
  mcl::Lock holder(known, "key", {.timeout = 1h});
  holder.lock();
  restart();
  EXPECT_TRUE(ended_well(in_child([&] {
    return !mcl::Lock(known, "key").try_lock() && !mcl::Lock(known, "other").try_lock_for(50ms);
  })));
}

// Fault: a server restarts and keeps its memory (-e). Promise: its clients can lock as before.
TEST_F(Restart, AServerThatKeepsItsMemoryServesItsClientsAsBefore) {
  const TemporaryDirectory directory;
  LocalServer warm({"-e", directory.path() + "/memory", "-m", "64"});
  // The restart guard is short, because memcached may refuse its memory and begin without items.
  const auto known = patient_client(warm.address(), {.restart_window = 0ms});
  mcl::Lock lock(known, "key", {.timeout = 1s});
  lock.lock();
  lock.unlock();
  if (!warm.restart_with_memory()) GTEST_SKIP() << "this memcached can't keep its memory here";
  EXPECT_TRUE(lock.try_lock_for(patience));
  mcl::RLock named(known, "team", {.timeout = 1s, .owner = mcl::OwnerId::named("team")});
  EXPECT_TRUE(named.try_lock_for(patience));
}

// Fault: a server with little memory evicts locks and its own item. Promise: that counts as a
// restart, so no other client can acquire the locks.
TEST(Eviction, CountsAsARestart) {
  const LocalServer small({"-m", "2"});
  const auto recorder = std::make_shared<Recorder>();
  const auto client = patient_client(small.address(), {.observer = recorder});
  lock_once(mcl::Lock(client, "first"));  // a client knows its server only after the pause
  // Probes would read the server's item all the time, and so keep it from being evicted.
  mcl::Lock renewed(client, "key", {.renew = true, .restart_guard = unwatched});
  renewed.lock();
  const mcl::LockOptions long_lease{.timeout = 1h};
  mcl::Lock idle(client, "idle", {.timeout = 1h, .renew = false, .restart_guard = unwatched});
  idle.lock();
  // Items of about the size of the library's, so that memcached evicts those from their slab
  // classes.
  const auto fill = [&](int round) {
    std::string commands;
    for (std::size_t size = 16; size <= 192; size += 16) {
      for (int i = 0; i < 1000; ++i) {
        commands += "set f" + std::to_string(round) + "-" + std::to_string(size) + "-" +
                    std::to_string(i) + " 0 0 " + std::to_string(size) + " noreply\r\n" +
                    std::string(size, 'x') + "\r\n";
      }
    }
    small.ask(commands + "version");
  };
  int round = 0;
  ASSERT_TRUE(eventually([&] {  // reading the items protects them for a while
    for (int i = 0; i < 20; ++i) fill(++round);
    return small.get("memcachedlock:^server").empty() && small.get("memcachedlock:idle").empty();
  }));
  EXPECT_THROW((void)mcl::Lock(client, "idle", long_lease).try_lock(), mcl::ServerError);
  EXPECT_THROW((void)mcl::Lock(client, "key").try_lock(), mcl::ServerError);
  EXPECT_GE(recorder->count(mcl::EventKind::restart_seen), 1);
  EXPECT_EQ(idle.release(), mcl::Release::lost);
}

// Fault: the server closes idle connections. Promise: the client opens new ones, and no call fails.
TEST(IdleConnections, AreMadeAnew) {
  const LocalServer server({"-o", "idle_timeout=1"});
  // Each lock has a client of its own, with one idle connection.
  mcl::Lock extended(patient_client(server.address()), "extended", {.renew = false});
  mcl::Lock released(patient_client(server.address()), "released", {.renew = false});
  mcl::Lock acquired(patient_client(server.address()), "acquired", {.renew = false});
  for (mcl::Lock* lock : {&extended, &released, &acquired}) lock->lock();
  EXPECT_EQ(acquired.release(), mcl::Release::released);
  ASSERT_TRUE(eventually([&] { return server.counted({"idle_kicks"}) >= 3; }));
  EXPECT_TRUE(extended.extend());
  EXPECT_EQ(released.release(), mcl::Release::released);
  EXPECT_TRUE(acquired.try_lock());
}

TEST(Observer, AnExceptionBreaksNothingAndTheLogIsOneLineAnEvent) {
  struct Throwing : mcl::Observer {
    void on_event(const mcl::Event&) override { throw 42; }
  };
  const LocalServer server;
  mcl::ClientOptions options;
  options.observer = std::make_shared<Throwing>();
  mcl::Lock lock(patient_client(server.address(), options), "key");
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);

  const auto written = std::make_shared<std::vector<std::string>>();  // may outlive the test
  const std::vector<std::string>& lines = *written;
  options.observer = std::make_shared<mcl::LogObserver>(
      [written](std::string_view line) { written->emplace_back(line); });
  mcl::Lock logged(patient_client(server.address(), options), "a\nb", {.scope = "s"});
  logged.lock();
  logged.unlock();
  ASSERT_EQ(lines.size(), 2U);
  EXPECT_EQ(
      lines[0].rfind("memcachedlock acquired key=\"a\\x0ab\" scope=\"s\" server=127.0.0.1:", 0), 0U)
      << lines[0];
  EXPECT_EQ(lines[1].rfind("memcachedlock released ", 0), 0U);
  for (const std::string& line : lines) EXPECT_EQ(line.find('\n'), line.size() - 1);
}

}  // namespace
}  // namespace restart_test
