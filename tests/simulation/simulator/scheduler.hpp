// The kernel of the simulator: processes, threads and timers. One thread runs at a time, and the
// seed chooses it. Time jumps to the next timer when no thread can run.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <span>
#include <vector>

#include "simulator/fiber.hpp"
#include "simulator/library_memory.hpp"
#include "simulator/process.hpp"

namespace sim {

class File;
struct Thread;

/// Functions that are called when a thread or a process exits, the last one first.
class ExitHandlers {
 public:
  void add(void (*function)(void*), void* argument) { calls_.emplace_back(function, argument); }
  void run();

 private:
  std::vector<std::pair<void (*)(void*), void*>> calls_;
};

enum class Role {
  scenario,  ///< The first process. No stall or freeze strikes it.
  client,
  server  ///< It does not use the library.
};

struct ProcessState {
  Host& host;
  const Role role;
  bool is_alive = true;
  Time paused_until{};
  std::vector<Thread*> parked = {};  // would run if the process were not paused
  std::vector<std::shared_ptr<File>> files = {};
  ExitHandlers at_exit = {};
  MemoryImage statics = {};
};

/// A poll() of a TCP socket that has reached its time limit.
struct SocketTimeout {
  Time began;
  Time ended;
  friend auto operator<=>(const SocketTimeout&, const SocketTimeout&) = default;
};

/// The clock by which a deadline was given. A step of the wall clock moves the deadlines given by
/// it.
enum class Timebase { monotonic, wall_clock };

struct Thread {
  ProcessState& process;
  const std::size_t number;
  std::function<void()> main;
  Fiber fiber;
  bool has_ended = false;
  ExitHandlers at_exit = {};
  MemoryImage thread_locals = {};
  std::map<unsigned, void*> specific = {};  // by pthread_setspecific()

  std::uint64_t ended_waits = 0;  // tells the timer of an earlier wait that it is stale
  Time deadline = never;          // of the current wait
  Timebase timebase = Timebase::monotonic;
  bool has_timed_out = false;
  std::uint64_t steps_awake = 0;
  int steps_to_stall = 0;  // see stall_at_step()
  Time stall_length{};
  Time stalled_until{};
  /// The timeouts that the thread has waited for, including those of the threads that started or
  /// woke it. They are recorded only with a fixed schedule, to keep long random runs fast.
  std::set<SocketTimeout> socket_timeouts = {};
};

/// The thread that runs. Null outside a run, and during a timer.
inline Thread* running = nullptr;

/// Makes the calling thread the first one of the scenario's process.
void begin_run(std::uint64_t seed);

Host& make_host(char kind, Clock clock);
ProcessState& make_process(Host& host, Role role);
/// Each of these returns when the calling thread may run again, and so kill() may never return.
void kill(ProcessState& process);
void pause(ProcessState& process, Time length);
void resume(ProcessState& process);

/// Returns the number of the new thread.
std::size_t start_thread(ProcessState& process, std::function<void()> main);
[[nodiscard]] Thread& thread_by_number(std::size_t number);

/// Calls `timer` at a time, between two threads. It must neither wait nor call the library.
void at(Time time, std::function<void()> timer);
/// Returns the true time at which a sleep ends that the running thread counts by its own clock.
[[nodiscard]] Time deadline_after(Time length);

/// A point at which the running thread may be preempted or stalled.
void step();
/// Blocks the running thread until one of the addresses is woken. Returns false at the deadline.
bool wait(std::span<const void* const> addresses, Time deadline,
          Timebase timebase = Timebase::monotonic);
inline bool wait(const void* address, Time deadline = never,
                 Timebase timebase = Timebase::monotonic) {
  return wait({&address, 1}, deadline, timebase);
}
void wake_all(const void* address);
void wake_one(const void* address);

}  // namespace sim
