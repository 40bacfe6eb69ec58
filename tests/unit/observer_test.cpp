// The names of events, and the lines that LogObserver writes.
#include "memcachedlock/observer.hpp"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <climits>
#include <string>

#include "memcachedlock/lock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"

namespace mcl = memcachedlock;

namespace {

constexpr auto last_kind = mcl::EventKind::warning;

TEST(Observer, EveryKindHasAName) {
  for (int kind = 0; kind <= static_cast<int>(last_kind); ++kind) {
    EXPECT_NE(mcl::to_string(static_cast<mcl::EventKind>(kind)), "unknown");
  }
  const int next = static_cast<int>(last_kind) + 1;
  EXPECT_EQ(mcl::to_string(static_cast<mcl::EventKind>(next)), "unknown");
}

TEST(Observer, EveryReasonHasAName) {
  for (int reason = 0; reason <= static_cast<int>(mcl::GiveUp::refused); ++reason) {
    EXPECT_NE(mcl::to_string(static_cast<mcl::GiveUp>(reason)), "unknown");
  }
}

TEST(Observer, GrantsAndLockTypesHaveTheNamesThatMetricsUse) {
  EXPECT_EQ(mcl::to_string(mcl::GrantKind::notified), "told");
  EXPECT_EQ(mcl::to_string(mcl::GrantKind::polled), "found");
  EXPECT_EQ(mcl::to_string(mcl::GrantKind::late), "late");
  EXPECT_EQ(mcl::to_string(mcl::LockType::lock), "lock");
  EXPECT_EQ(mcl::to_string(mcl::LockType::rlock), "rlock");
  EXPECT_EQ(mcl::to_string(mcl::LockType::zlock), "zlock");
}

/// Makes standard error a pipe that is read only when the test wants. For a forked child, which
/// must end within a minute.
class Collector {
 public:
  Collector() {
    alarm(60);
    if (pipe(ends_.data()) == 0) dup2(ends_[1], STDERR_FILENO);
    fcntl(ends_[0], F_SETFL, O_NONBLOCK);
  }
  /// Fills the pipe, so that nothing more can be written.
  void fill() const {
    fcntl(ends_[1], F_SETFL, O_NONBLOCK);
    while (write(ends_[1], "x", 1) == 1) continue;
    fcntl(ends_[1], F_SETFL, 0);
  }
  /// Returns what was written since the last call.
  [[nodiscard]] std::string read_all() const {
    std::string all;
    std::array<char, 4096> part{};
    for (;;) {
      const ssize_t got = read(ends_[0], part.data(), part.size());
      if (got <= 0) return all;
      all.append(part.data(), static_cast<std::size_t>(got));
    }
  }

 private:
  std::array<int, 2> ends_{};
};

void log(mcl::Observer& observer, std::string_view key) {
  mcl::Event event;
  event.key = key;
  event.server = "s";
  observer.on_event(event);
}

const std::string line = "memcachedlock acquired key=\"a\" server=s\n";

TEST(LogObserver, GoesOnWhereNobodyReadsAndSaysWhatIsMissing) {
  EXPECT_TRUE(ended_well(in_child([] {
    const Collector collector;
    mcl::LogObserver observer;
    log(observer, "a");
    if (collector.read_all() != line) return false;
    collector.fill();
    for (int i = 0; i < 1'000; ++i) log(observer, "a");
    (void)collector.read_all();
    log(observer, "a");
    log(observer, "a");
    return collector.read_all() == "memcachedlock unwritten lines=1000\n" + line + line;
  })));
}

TEST(DefaultObserver, GoesOnInAProcessWhoseStandardErrorIsFull) {
  EXPECT_TRUE(ended_well(in_child([] {
    const Collector collector;
    const mcl::MemcachedClient client("/nonexistent/socket");
    collector.fill();
    mcl::Lock(client, "a").unlock();
    (void)collector.read_all();
    mcl::Lock(client, "b").unlock();
    return collector.read_all() ==
           "memcachedlock unwritten lines=1\nmemcachedlock: unlock() has no effect: \"b\" is not "
           "held\n";
  })));
}

TEST(DefaultObserver, WritesIntoNoConnectionOfAProcessWithoutStandardError) {
  EXPECT_TRUE(ended_well(in_child([] {
    std::array<int, 2> ends{};
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends.data()) != 0) return false;
    const auto is_written = [&](int flags) {
      dup3(ends[0], STDERR_FILENO, flags);
      mcl::Lock(mcl::MemcachedClient("/nonexistent/socket"), std::to_string(flags)).unlock();
      char byte = 0;
      return read(ends[1], &byte, 1) == 1;
    };
    return !is_written(O_CLOEXEC) && is_written(0);
  })));
}

TEST(LogObserver, SaysWhatIsMissingAtItsEndOnceAndNotInAForkedChild) {
  EXPECT_TRUE(ended_well(in_child([] {
    const Collector collector;
    {
      mcl::LogObserver observer;
      collector.fill();
      log(observer, "a");
      (void)collector.read_all();
      const bool is_well = ended_well(in_child([&] {
        log(observer, "a");
        return true;
      }));
      if (!is_well || collector.read_all() != line) return false;
    }
    return collector.read_all() == "memcachedlock unwritten lines=1\n";
  })));
}

TEST(LogObserver, ShowsControlBytesAsText) {
  std::string written;
  mcl::Event event;
  event.scope = "a\n\x1b[2J";
  event.server = "s";
  mcl::LogObserver([&](std::string_view one) { written = one; }).on_event(event);
  EXPECT_EQ(written, "memcachedlock acquired scope=\"a\\x0a\\x1b[2J\" server=s\n");
}

TEST(LogObserver, LetsNoTextAddAField) {
  std::string written;
  mcl::Event event;
  event.key = R"(a" ms="1)";
  event.scope = R"(b\)";
  event.server = "/tmp/c token=1";
  event.detail = R"(\"d\x0a\x")";
  mcl::LogObserver([&](std::string_view one) { written = one; }).on_event(event);
  const std::string expected =
      R"(memcachedlock acquired key="a\" ms=\"1" scope="b\\" server="/tmp/c token=1" )"
      R"(detail="\\\"d\x0a\\x\"")";
  EXPECT_EQ(written, expected + '\n');
}

TEST(LogObserver, KeepsALineWhole) {
  EXPECT_TRUE(ended_well(in_child([] {
    const Collector collector;
    mcl::LogObserver observer;
    log(observer, std::string(2 * PIPE_BUF, 'k'));
    const std::string written = collector.read_all();
    return written.size() == PIPE_BUF && written.ends_with("kkk...\n");
  })));
}

TEST(LogObserver, SurvivesAStandardErrorThatIsClosed) {
  EXPECT_TRUE(ended_well(in_child([] {
    std::array<int, 2> ends{};
    if (pipe(ends.data()) != 0 || dup2(ends[1], STDERR_FILENO) < 0) return false;
    close(ends[0]);
    mcl::LogObserver observer;
    log(observer, "a");  // must not raise SIGPIPE
    close(STDERR_FILENO);
    log(observer, "a");
    return true;
  })));
}

}  // namespace
