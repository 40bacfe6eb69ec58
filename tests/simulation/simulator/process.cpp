#include "simulator/process.hpp"

#include <cstdlib>
#include <memory>

#include "simulator/scheduler.hpp"

namespace sim {

Host& this_host() { return running->process.host; }

Process::Process(std::function<void()> main, Clock clock)
    : state_(&make_process(make_host('p', clock), Role::client)) {
  start_thread(*state_, [main = std::move(main)]() mutable {
    std::exchange(main, nullptr)();
    this_process::exit();
  });
}

Process::~Process() { join(); }

Process& Process::operator=(Process&& other) noexcept {
  join();
  state_ = std::exchange(other.state_, nullptr);
  return *this;
}

void Process::join() const {
  while (is_alive()) wait(state_);
}

void Process::kill() const { sim::kill(*state_); }
void Process::pause(Time length) const { sim::pause(*state_, length); }
void Process::resume() const { sim::resume(*state_); }
bool Process::is_alive() const { return state_ != nullptr && state_->is_alive; }
Host& Process::host() const { return state_->host; }

void this_process::kill() {
  sim::kill(running->process);
  std::abort();
}

void this_process::exit() {
  running->at_exit.run();
  running->process.at_exit.run();
  kill();
}

void this_process::at_exit(std::function<void()> handler) {
  using Handler = std::function<void()>;
  const auto run = [](void* stored) {
    (*std::unique_ptr<Handler>(static_cast<Handler*>(stored)))();
  };
  running->process.at_exit.add(run, new Handler(std::move(handler)));
}

void this_process::pause(Time length) { sim::pause(running->process, length); }

}  // namespace sim
