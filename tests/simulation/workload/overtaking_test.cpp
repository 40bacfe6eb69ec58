// Threads call with_zlock() on a hot key, while memcached may have one short outage. The calls of a
// process keep their FIFO order, so the outage delays no call by much more than its own length.
#include <algorithm>
#include <deque>
#include <list>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "workload/store.hpp"

namespace overtaking_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using workload::Conflict;

enum class Fault { none, hang, partition, crash };

struct Call {
  Time began = now();
  int overtaken = 0;
};

/// The calls of one process whose function has not started yet, oldest first.
using Waiting = std::list<Call>;

class HotKey {
 public:
  void run() {
    sim::note("plan: {} processes, {} threads each, {} keys, work {:.3f} s, max_pending {}",
              processes_, threads_, keys_.size(), in_seconds(work_), options_.max_pending);
    sim::note("plan: fault {} for {:.3f} s, network timeout {} ms", static_cast<int>(fault_),
              in_seconds(outage_), network_timeout_.count());
    std::deque<sim::Process> processes;
    for (int left = processes_; left > 0; --left) processes.emplace_back([this] { serve(); });

    // The second round is the first in which each call waits behind a full queue.
    await_rounds(2);
    sim::sleep(between(100us, 2 * work_));
    longest_allowed_ = longest_ + outage_ + 500ms;
    inject_fault();
    await_rounds(3);
    is_over_ = true;
    processes.clear();
  }

 private:
  void await_rounds(int rounds) const {
    const int goal = finished_ + rounds * processes_ * threads_;
    while (finished_ < goal) sim::sleep(work_);
  }

  void inject_fault() {
    if (fault_ == Fault::hang) server_.pause(outage_);
    if (fault_ == Fault::partition) sim::partition(&server_.host(), sim::anyone, outage_);
    if (fault_ == Fault::crash) server_.stop();
    if (fault_ == Fault::none) return;

    // When an outage begins, a call may get its turn before an earlier call has detected the
    // outage. A set that is waiting then may lose its position in the queue.
    max_overtakes_ = keys_.size() == 1 ? 1 : threads_ - 1;
    sim::sleep(outage_);
    if (fault_ == Fault::crash) server_.start();
  }

  void serve() {
    mcl::ClientOptions options;
    options.connect_timeout = options.operation_timeout = network_timeout_;
    const mcl::MemcachedClient client(server_.address(), options);
    mcl::with_zlock<Conflict>(client, "first", [] {})();
    Waiting waiting;
    std::vector<std::jthread> threads;
    for (int left = threads_; left > 0; --left) {
      threads.emplace_back([&] {
        while (!is_over_) write(client, waiting);
      });
      sim::sleep(2ms);
    }
  }

  void write(const mcl::MemcachedClient& client, Waiting& waiting) {
    const auto call = waiting.emplace(waiting.end());
    const Time began = call->began;
    const auto transaction = [&] {
      // A call has no place in the queue until it has connected and sent its first request.
      for (Call& other : waiting) {
        if (other.began + 2ms < began) overtake(other);
      }
      waiting.erase(call);
      sim::sleep(work_);
    };
    const auto keys = [this] { return keys_; };
    if (keys_.size() == 1) {
      mcl::with_zlock<Conflict>(client, keys_.front(), transaction, options_)();
    } else {
      mcl::with_zlock<Conflict>(client, keys, transaction, options_)();
    }

    ++finished_;
    longest_ = std::max(longest_, now() - began);
    if (longest_ > longest_allowed_) {
      sim::fail("a call takes {:.3f} s, but an outage of {:.3f} s explains only {:.3f} s",
                in_seconds(longest_), in_seconds(outage_), in_seconds(longest_allowed_));
    }
  }

  void overtake(Call& call) const {
    sim::count("hot key: calls that were overtaken");
    if (++call.overtaken > max_overtakes_)
      sim::fail("later calls overtake a call {} time(s)", call.overtaken);
  }

  sim::Server server_;
  const int processes_ = one_of({1, 1, 2});
  const int threads_ = one_of({6, 12, 24}) / processes_;
  const std::vector<std::string> keys_ =
      chance(0.2) ? std::vector<std::string>{"a", "b"} : std::vector<std::string>{"a"};
  const Time work_ = between(5ms, 100ms);
  const mcl::ZLockOptions options_{.timeout = one_of({500ms, 30'000ms, 30'000ms}),
                                   .max_pending = one_of({0, 0, 100})};
  const std::chrono::milliseconds network_timeout_ = one_of({50ms, 50ms, 200ms});
  const Fault fault_ = chance(0.1)
                           ? Fault::none
                           : one_of({Fault::hang, Fault::hang, Fault::partition, Fault::crash});
  const Time outage_ = fault_ == Fault::none ? 0s : between(network_timeout_, 600ms);
  int max_overtakes_ = 0;
  bool is_over_ = false;
  int finished_ = 0;
  Time longest_{};
  Time longest_allowed_ = sim::never;
};

TEST(DelayWorkload, CallsKeepTheirOrderAcrossAShortOutage) { HotKey().run(); }

}  // namespace
}  // namespace overtaking_test
