// How Bypass reads its replies, and what it leaves to libmemcached.
#include "support/bypassed_replies.hpp"

#include <gtest/gtest.h>

#include <random>
#include <thread>

#include "support/patient_client.hpp"

namespace bypassed_replies_test {
namespace {

using namespace std::chrono_literals;
using enum memcachedlock::detail::CasResult;

std::string repeated(const std::string& text, int count) {
  std::string result;
  for (; count > 0; --count) result += text;
  return result;
}

TEST(BypassedReplies, FollowTheTable) {
  struct Case {
    const char* name;
    std::string bytes;
    BypassedReplies replies;
    bool may_be_owed_error = false;
    bool is_closed = false;
  };
  const BypassedReplies malformed{.error = MEMCACHED_UNKNOWN_READ_FAILURE};
  const BypassedReplies rejected{.error = MEMCACHED_SERVER_ERROR};
  const std::vector<Case> cases{
      {"deleted", "STORED\r\nEND\r\nEND\r\n", {{done}, {}, "END\r\n"}},
      {"changed", "EXISTS\r\nEND\r\n", {{changed}}},
      {"absent", "NOT_FOUND\r\nEND\r\n", {{absent}}},
      {"a full server", "SERVER_ERROR out of memory\r\nEND\r\n", {{changed}}},
      {"not stored", "NOT_STORED\r\nEND\r\n", {{changed}}},
      {"an earlier command's error", "SERVER_ERROR out of memory\r\nEND\r\n", rejected, true},
      {"only the needed statistics",
       "STORED\r\nSTAT pid 7\r\nSTAT bytes 1\r\nSTAT evictions 2\r\nEND\r\nVALUE",
       {{done}, {{"evictions", "2"}, {"pid", "7"}}, "VALUE"}},
      {"more than one buffer",
       "STORED\r\n" + repeated("STAT bytes 1\r\n", 999) + "STAT pid 7\r\nEND\r\nV",
       {{done}, {{"pid", "7"}}, "V"}},
      {"a missing reply", "STAT pid 7\r\nEND\r\n", malformed},
      {"a surplus reply", "STORED\r\nSTORED\r\nEND\r\n", malformed},
      {"rejected statistics", "STORED\r\nSERVER_ERROR out of memory\r\n", rejected},
      {"an endless line", "STORED\r\nSTAT " + repeated("x", 5'000), malformed},
      {"endless statistics", "STORED\r\n" + repeated("STAT a\r\n", 10'000) + "END\r\n", malformed},
      {"silence", "STORED\r\nEN", {.error = MEMCACHED_TIMEOUT}},
      {"closed", "STORED\r\nEN", {.error = MEMCACHED_CONNECTION_FAILURE}, false, true}};
  for (const Case& row : cases) {
    BypassedSocket socket;
    socket.may_be_owed_error = row.may_be_owed_error;
    socket.send(row.bytes);
    if (row.is_closed) socket.close();
    EXPECT_EQ(socket.read(1, 1ms), row.replies) << row.name;
  }
}

TEST(BypassedReplies, AreStillReadAfterAnAbortButNotAwaited) {
  BypassedSocket socket;
  socket.is_aborted = true;
  socket.send("END\r\n");
  EXPECT_EQ(socket.read(0, 1h), BypassedReplies());
  EXPECT_EQ(socket.read(0, 1h).error, MEMCACHED_TIMEOUT);
}

TEST(BypassedReplies, DoNotDependOnHowTheyAreSplit) {
  const std::string replies = "EXISTS\r\nSTORED\r\nSTAT pid 7\r\nSTAT bytes 10\r\nEND\r\n";
  const BypassedReplies expected{{changed, done}, {{"pid", "7"}}, "END\r\n"};
  std::minstd_rand random(1);
  for (std::size_t first_size = 1; first_size < replies.size(); ++first_size) {
    const BypassedSocket socket;
    const std::jthread server([&] {
      std::string_view rest = replies;
      for (std::size_t size = first_size; size < rest.size(); size = 1 + random() % 9) {
        socket.send(rest.substr(0, size));
        rest.remove_prefix(size);
        while (!socket.is_drained()) std::this_thread::yield();
      }
      socket.send(std::string(rest) + "END\r\n");
    });
    EXPECT_EQ(socket.read(2, patience), expected) << first_size;
  }
}

}  // namespace
}  // namespace bypassed_replies_test
