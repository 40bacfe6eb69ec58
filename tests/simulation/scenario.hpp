// What each scenario includes: GoogleTest, the library, the simulator, and a few helpers.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <ostream>
#include <thread>

#include "simulator/faults.hpp"
#include "simulator/network_faults.hpp"
#include "simulator/process.hpp"
#include "simulator/random.hpp"
#include "simulator/server.hpp"
#include "simulator/trace.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

/// With these options, a new client waits only for the restart pause.
inline const mcl::ClientOptions only_pausing{.restart_window = 1'500ms};

namespace sim {

/// Looks at the condition once a millisecond, until it is true. Fails the run after ten minutes.
void await(const std::function<bool()>& condition, const char* file = __builtin_FILE(),
           int line = __builtin_LINE());

/// Returns the true time that a call takes.
Time time_of(const std::function<void()>& call);

/// Returns how many entries wait in the record of a key. Takes no time.
[[nodiscard]] int waiters(const Server& server, const std::string& key = "key");

/// For `EXPECT_TRUE(sim::is_within(time, 30s, 34s))`, which prints the times in seconds.
[[nodiscard]] testing::AssertionResult is_within(Time time, Time least, Time most);

}  // namespace sim
