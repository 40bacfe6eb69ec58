#include "simulator/scheduler.hpp"

#include <sys/single_threaded.h>

#include <algorithm>
#include <deque>
#include <tuple>

#include "simulator/faults.hpp"
#include "simulator/network.hpp"
#include "simulator/random.hpp"
#include "simulator/trace.hpp"

namespace sim {

namespace {

constexpr Time cost_of_a_step = 100ns;  // so that a loop which reads the clock comes to an end
constexpr Time longest_run = 3h;
constexpr std::uint64_t most_steps_awake = 5'000'000;

struct Timer {
  Time time;
  std::uint64_t order;
  std::function<void()> call;
};
constexpr auto is_later = [](const Timer& one, const Timer& other) {
  return std::tie(one.time, one.order) > std::tie(other.time, other.order);
};

struct Wait {
  const void* address;
  Thread* thread;
};

Time true_time{};
std::vector<Timer> timers;  // a heap
// Nothing is erased from these, because timers may still refer to it.
std::deque<Host> hosts;
std::deque<ProcessState> processes;
std::deque<Thread> threads;
std::vector<Thread*> ready;
std::vector<Wait> waits;
Thread* previous = nullptr;  // before the last switch

void fire_next_timer() {
  std::pop_heap(timers.begin(), timers.end(), is_later);
  const Timer timer = std::move(timers.back());
  timers.pop_back();
  true_time = std::max(true_time, timer.time);
  if (true_time > longest_run) fail("a hang: the scenario has not ended after three hours");
  timer.call();
}

/// Fires the timers that are due, and lets time pass until a thread can run. An exception must not
/// unwind from here into the library.
Thread& choose_thread() noexcept {
  for (;;) {
    while (!timers.empty() && (ready.empty() || timers.front().time <= true_time)) {
      fire_next_timer();
    }
    if (ready.empty()) fail("a hang: all threads wait for ever");
    std::swap(element_of(ready), ready.back());
    Thread& next = *ready.back();
    ready.pop_back();
    if (!next.process.is_alive) continue;
    if (next.process.paused_until <= true_time) return next;
    next.process.parked.push_back(&next);
  }
}

/// Runs other threads until the calling one is chosen again.
void reschedule() {
  Thread& self = *std::exchange(running, nullptr);
  Thread& next = choose_thread();
  running = &next;
  if (&next == &self) return;
  add_to_digest(next.number);
  if (next.process.role != Role::server) {
    install_library_memory(next.process.statics, next.thread_locals);
  }
  // A stack is free only when its thread has left it, which is at the switch after its last one.
  if (previous != nullptr && previous->has_ended) previous->fiber.retire();
  previous = &self;
  self.fiber.switch_to(next.fiber);
}

void yield() {
  ready.push_back(running);
  reschedule();
}

void pass_timeouts_to(Thread& thread) {
  if (running != nullptr) thread.socket_timeouts.merge(std::set(running->socket_timeouts));
}

void end_wait(Thread& thread, bool has_timed_out) {
  std::erase_if(waits, [&](const Wait& wait) { return wait.thread == &thread; });
  ++thread.ended_waits;
  thread.deadline = never;
  thread.has_timed_out = has_timed_out;
  pass_timeouts_to(thread);
  ready.push_back(&thread);
}

void set_deadline(Thread& thread, Time deadline) {
  thread.deadline = deadline;
  if (deadline == never) return;
  at(deadline, [&thread, deadline, earlier_waits = thread.ended_waits] {
    if (thread.ended_waits == earlier_waits && thread.deadline == deadline) end_wait(thread, true);
  });
}

void thread_main() noexcept {
  Thread& self = *running;
  std::exchange(self.main, nullptr)();
  self.has_ended = true;
  wake_all(&self);
  reschedule();
}

Thread& add_thread(ProcessState& process, std::function<void()> main, const Fiber& fiber) {
  threads.push_back({process, threads.size(), std::move(main), fiber});
  pass_timeouts_to(threads.back());
  return threads.back();
}

void stall(Time length) {
  note("stalls for {:.6f} s", in_seconds(length));
  running->stalled_until = true_time + length;
  this_host().stalled_until = std::max(this_host().stalled_until, running->stalled_until);
  sleep(length);
}

void unpark(ProcessState& process) {
  for (Thread* const thread : std::exchange(process.parked, {})) ready.push_back(thread);
}

}  // namespace

void ExitHandlers::run() {
  while (!calls_.empty()) {
    const auto [function, argument] = calls_.back();
    calls_.pop_back();
    function(argument);
  }
}

Time now() { return true_time; }

void sleep(Time length) { wait(std::span<const void* const>(), true_time + length); }

void begin_run(std::uint64_t seed) {
  seed_with(seed);
  find_library_memory();
  __libc_single_threaded = 0;  // or std::stop_callback would not wake another fiber
  running = &add_thread(make_process(make_host('p', {}), Role::scenario), nullptr, Fiber());
  install_library_memory(running->process.statics, running->thread_locals);
}

Host& make_host(char kind, Clock clock) {
  const auto is_of_kind = [&](const Host& host) { return host.name.front() == kind; };
  const auto place = std::count_if(hosts.begin(), hosts.end(), is_of_kind) + (kind == 's' ? 1 : 0);
  hosts.push_back({kind + std::to_string(place), static_cast<int>(hosts.size()), clock});
  return hosts.back();
}

ProcessState& make_process(Host& host, Role role) {
  note("{} starts", host.name);
  processes.push_back({host, role});
  return processes.back();
}

void kill(ProcessState& process) {
  if (!std::exchange(process.is_alive, false)) return;
  if (process.role == Role::scenario) fail("the scenario has ended its own process");
  note("{} ends", process.host.name);
  for (Thread& thread : threads) {
    if (&thread.process != &process || std::exchange(thread.has_ended, true)) continue;
    if (&thread != running && &thread != previous) thread.fiber.retire();
  }
  std::erase_if(waits, [](const Wait& wait) { return wait.thread->has_ended; });
  for (const auto& file : std::exchange(process.files, {})) {
    if (file != nullptr) file->close();
  }
  wake_all(&process);
  if (&process == &running->process) reschedule();
}

void pause(ProcessState& process, Time length) {
  note("{} is paused for {:.6f} s", process.host.name, in_seconds(length));
  const Time until = length == never ? never : true_time + length;
  process.paused_until = std::max(process.paused_until, until);
  process.host.stalled_until = std::max(process.host.stalled_until, until);
  if (until != never) at(until, [&process] { unpark(process); });
  if (&process == &running->process) yield();
}

void resume(ProcessState& process) {
  note("{} goes on", process.host.name);
  process.paused_until = {};
  unpark(process);
}

std::size_t start_thread(ProcessState& process, std::function<void()> main) {
  ready.push_back(&add_thread(process, std::move(main), Fiber(thread_main)));
  return ready.back()->number;
}

Thread& thread_by_number(std::size_t number) { return threads.at(number); }

void at(Time time, std::function<void()> timer) {
  static std::uint64_t order = 0;
  timers.push_back({time, ++order, std::move(timer)});
  std::push_heap(timers.begin(), timers.end(), is_later);
}

Time deadline_after(Time length) {
  if (length > longest_run) return never;
  const Time slack = 1us + Time(below(50'000));  // as the timers of Linux have
  return true_time + this_host().clock.true_length(std::max(length, Time(0))) + slack;
}

void step_wall_clock(Host& host, Time step) {
  note("the wall clock of {} is stepped by {:.6f} s", host.name, in_seconds(step));
  host.clock.wall += step;
  for (Thread& thread : threads) {
    const bool waits_by_wall_clock =
        thread.timebase == Timebase::wall_clock && thread.deadline != never;
    if (&thread.process.host == &host && waits_by_wall_clock)
      set_deadline(thread, thread.deadline - step);
  }
}

void step() {
  if (running == nullptr) return;
  if (!is_schedule_fixed()) true_time += cost_of_a_step;
  if (++running->steps_awake > most_steps_awake) fail("a hang: a thread spins");
  if (running->steps_to_stall > 0 && --running->steps_to_stall == 0) stall(running->stall_length);
  const double draw = fraction();
  if (draw >= faults.stall + faults.freeze + faults.preempt) return;
  if (draw >= faults.stall + faults.freeze || running->process.role != Role::client) return yield();
  const Time length = between(faults.shortest, faults.longest);
  if (draw < faults.freeze) {
    count("fault: freeze");
    return pause(running->process, length);
  }
  count("fault: stall");
  stall(length);
}

void stall_at_step(int step, Time length) {
  running->steps_to_stall = step;
  running->stall_length = length;
}

bool wait(std::span<const void* const> addresses, Time deadline, Timebase timebase) {
  Thread& self = *running;
  for (const void* const address : addresses) waits.push_back({address, &self});
  self.steps_awake = 0;
  self.timebase = timebase;
  set_deadline(self, deadline);
  reschedule();
  return !self.has_timed_out;
}

void wake_all(const void* address) {
  const auto is_for_it = [&](const Wait& wait) { return wait.address == address; };
  for (auto found = waits.end();
       (found = std::find_if(waits.begin(), waits.end(), is_for_it)) != waits.end();) {
    end_wait(*found->thread, false);
  }
}

void wake_one(const void* address) {
  Thread* chosen = nullptr;
  std::uint64_t found = 0;
  for (const Wait& wait : waits) {
    if (wait.address == address && below(++found) == 0) chosen = wait.thread;
  }
  if (chosen != nullptr) end_wait(*chosen, false);
}

}  // namespace sim
