// Simulated hosts and processes, as a scenario sees them.
#pragma once

#include <cstddef>
#include <functional>
#include <string>
#include <utility>

#include "simulator/time.hpp"

namespace sim {

/// A machine on the simulated network. It lives as long as the run.
struct Host {
  std::string name;  ///< For the trace: `p0` has the scenario, `p1` a Process, `s1` a Server.
  int number = 0;
  Clock clock;
  bool is_off = false;          ///< It answers no packet, not even to refuse it.
  Time stalled_until{};         ///< The latest end of a stall or a pause of its threads.
  Time last_disconnected_at{};  ///< When a peer last closed or reset one of its connections.
  int threads_left = 1 << 30;   ///< That it may start. Each one that ends adds one.
  int threads_started = 0;
  Time lag{};                        ///< Is added to the latency of the TCP segments that it sends.
  bool drops_syns = false;           ///< New connections to it time out, whereas open ones work.
  std::size_t most_connections = 0;  ///< That it has had open to one server at a time.
};
/// The host of the calling thread.
[[nodiscard]] Host& this_host();
/// Sets the host's wall clock forward, or back if `step` is negative. As on Linux, this also moves
/// the end of each wait whose deadline was given by that clock.
void step_wall_clock(Host& host, Time step);

struct ProcessState;

/// A process on a host of its own, with its own static data of the library.
///
/// Its function may refer to the variables of the scenario. But a client, a lock or a lease must
/// stay in the process that made it. The process exits when its function returns.
class Process {
 public:
  explicit Process(std::function<void()> main, Clock clock = {});
  /// Waits for the end of the process, as std::jthread does.
  ~Process();
  Process(Process&& other) noexcept : state_(std::exchange(other.state_, nullptr)) {}
  Process& operator=(Process&& other) noexcept;

  void join() const;
  void kill() const;                      ///< As by SIGKILL.
  void pause(Time length = never) const;  ///< As by SIGSTOP, and by SIGCONT after `length`.
  void resume() const;                    ///< As by SIGCONT.
  [[nodiscard]] bool is_alive() const;
  [[nodiscard]] Host& host() const;

 private:
  ProcessState* state_;
};

/// What a Process can do to itself.
namespace this_process {
[[noreturn]] void kill();
[[noreturn]] void exit();  ///< Runs the library's exit handlers, but unwinds no stack.
/// Runs `handler` among the library's exit handlers, as if a static object were constructed now.
void at_exit(std::function<void()> handler);
void pause(Time length);
}  // namespace this_process

}  // namespace sim
