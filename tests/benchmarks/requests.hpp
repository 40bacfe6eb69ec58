// Requests that arrive on their own schedule, whether or not the earlier ones have been answered.
// Threads that call in a loop would hide an overload, because they ask less often while they wait.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <functional>
#include <memory>
#include <random>
#include <span>
#include <stdexcept>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"

using Clock = std::chrono::steady_clock;
using Seconds = std::chrono::duration<double>;

/// The answers of examples/handler.
namespace http {
constexpr int ok = 200;
constexpr int conflict = 409;
constexpr int refused = 429;
}  // namespace http

struct Settings {
  memcachedlock::ClientOptions client;
  memcachedlock::ZLockOptions lock;
};

/// Those of examples/handler.
inline const Settings handler_settings{
    .client = {.connect_timeout = std::chrono::milliseconds(50),
               .operation_timeout = std::chrono::milliseconds(50)},
    .lock = {.timeout = std::chrono::milliseconds(500), .max_attempts = 10, .max_pending = 8}};

struct Request {
  Clock::time_point arrival;
  int row = 0;
  long written = 0;  ///< The value that its last attempt has computed.
  int status = 0;
  Seconds duration{};  ///< From the arrival, so it includes the wait for a thread.
};

/// Requests at random times, for random rows of a range.
struct Stream {
  Clock::time_point begin;
  Clock::duration length;
  int per_second;
  int first_row;
  int last_row;

  [[nodiscard]] bool contains(const Request& request) const {
    const bool is_meanwhile = request.arrival >= begin && request.arrival < begin + length;
    return is_meanwhile && request.row >= first_row && request.row <= last_row;
  }

  [[nodiscard]] Stream part(Clock::time_point from, Clock::duration time) const {
    return {from, time, per_second, first_row, last_row};
  }
};

/// The requests to one process, in memory that its parent can read.
class Schedule {
 public:
  static constexpr int threads = 16;

  Schedule(std::span<const Stream> streams, unsigned seed) {
    std::mt19937 random(seed);
    for (const Stream& stream : streams) {
      std::uniform_int_distribution<Clock::rep> ticks(0, stream.length.count() - 1);
      std::uniform_int_distribution row(stream.first_row, stream.last_row);
      const long count = std::lround(stream.per_second * Seconds(stream.length).count());
      for (long made = 0; made < count; ++made) {
        const auto arrival = stream.begin + Clock::duration(ticks(random));
        (*memory_)->at(size_++) = {.arrival = arrival, .row = row(random)};
      }
    }
    std::ranges::sort(requests(), {}, &Request::arrival);
  }

  [[nodiscard]] std::span<Request> requests() const { return {(*memory_)->data(), size_}; }

  /// One pool of threads takes the requests in the order of arrival. `handle` returns the status.
  void serve(const std::function<int(Request&)>& handle) const {
    std::atomic<std::size_t> next = 0;
    const auto answer_requests = [&] {
      for (std::size_t index = next++; index < size_; index = next++) {
        Request& request = requests()[index];
        std::this_thread::sleep_until(request.arrival);
        request.status = handle(request);
        request.duration = Clock::now() - request.arrival;
      }
    };
    std::array<std::jthread, threads> pool;
    for (std::jthread& thread : pool) thread = std::jthread(answer_requests);
  }

 private:
  using Memory = Shared<std::array<Request, 4'000>>;
  std::unique_ptr<Memory> memory_ = std::make_unique<Memory>();
  std::size_t size_ = 0;
};

/// What became of some requests. Each is in one of the four counts.
struct Outcome {
  int in_time = 0;  ///< Served within 1 s.
  int late = 0;
  int refused = 0;
  int failed = 0;
  double median_ms = 0;  ///< The times are until the answer, whatever it was.
  double p99_ms = 0;
  double longest_ms = 0;
};

inline Outcome outcome_of(const Stream& stream, std::span<const Schedule> schedules) {
  Outcome outcome;
  std::vector<double> ms;
  for (const Schedule& schedule : schedules) {
    for (const Request& request : schedule.requests()) {
      if (!stream.contains(request)) continue;
      ms.push_back(1000 * request.duration.count());
      if (request.status == http::ok) {
        ++(request.duration <= Seconds(1) ? outcome.in_time : outcome.late);
      } else {
        ++(request.status == http::refused ? outcome.refused : outcome.failed);
      }
    }
  }
  if (ms.empty()) return outcome;

  std::ranges::sort(ms);
  outcome.median_ms = ms[ms.size() / 2];
  outcome.p99_ms = ms[ms.size() * 99 / 100];
  outcome.longest_ms = ms.back();
  return outcome;
}

inline constexpr const char* outcome_heading =
    "within 1 s  later refused failed median ms p99 ms longest ms";

/// Prints the columns of `outcome_heading`, and ends the line.
inline void print_outcome(const Outcome& outcome) {
  std::printf("%10d %6d %7d %6d %9.0f %6.0f %10.0f\n", outcome.in_time, outcome.late,
              outcome.refused, outcome.failed, outcome.median_ms, outcome.p99_ms,
              outcome.longest_ms);
}

/// The rival without a lock. It makes as many attempts as the handler, with the library's pauses.
template <class Conflict>
void retry_unlocked(const std::function<void()>& attempt) {
  for (int attempts = 1;; ++attempts) {
    try {
      return attempt();
    } catch (const Conflict&) {
      if (attempts == handler_settings.lock.max_attempts) throw;
    }
    std::this_thread::sleep_for(memcachedlock::detail::retry_pause(attempts));
  }
}

/// Runs `write`, and returns the status that the handler would.
template <class Conflict>
int status_of(const std::function<void()>& write) {
  try {
    write();
    return http::ok;
  } catch (const memcachedlock::Overloaded&) {
    return http::refused;
  } catch (const Conflict&) {
    return http::conflict;
  }
}

/// Runs `body` in a process for each schedule, and `meanwhile` in this one. Waits for them all.
inline void run_processes(std::span<const Schedule> schedules,
                          const std::function<void(const Schedule&)>& body,
                          const std::function<void()>& meanwhile = nullptr) {
  std::fflush(stdout);  // or a child could write the buffer again
  std::vector<pid_t> children;
  for (const Schedule& schedule : schedules) {
    children.push_back(in_child([&] {
      body(schedule);
      return true;
    }));
  }
  if (meanwhile) meanwhile();

  bool all_ended_well = true;
  for (const pid_t child : children) all_ended_well &= child > 0 && ended_well(child);
  if (!all_ended_well) throw std::runtime_error("A PROCESS FAILED");
}
