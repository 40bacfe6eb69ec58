#include "random_row.hpp"

#include <algorithm>
#include <array>
#include <deque>
#include <initializer_list>
#include <random>
#include <string_view>
#include <utility>

namespace behavior::load {

namespace {

using std::chrono::milliseconds;

// These limits keep the simulation of a row at about a second of CPU time.
constexpr int max_threads_per_group = 120;
constexpr int max_keys_per_group = 2'000;
constexpr int max_locked_keys_per_second = 600;

constexpr auto api_names = std::to_array<std::string_view>(
    {"lock", "async", "with_lock", "with_zlock", "zlock_lease", "nested", "nested_zlock"});

std::string_view name_of(Api api) {
  return api_names.at(static_cast<std::size_t>(std::to_underlying(api)));
}

/// Settings that are drawn independently rarely saturate anything, so two thirds of the rows aim at
/// one resource.
enum class Bottleneck { any, connections, renewal_thread };

class Generator {
 public:
  explicit Generator(std::uint64_t number) : random_(number) {
    workload_.name = fmt::format("random_{}", number);
  }

  Workload generate() && {
    using enum Fault;
    using enum Situation::Flags;
    workload_.situations = {
        {.round_trip = one_of<sim::Time>({near, 5ms, far, 60ms, 60ms}),
         .flags = one_of({recommended, recommended, stock}),
         .fault = one_of({none, none, none, none, late, loss, stall, restart})}};
    bottleneck_ = one_of({Bottleneck::any, Bottleneck::connections, Bottleneck::renewal_thread});
    workload_.clients =
        bottleneck_ == Bottleneck::renewal_thread ? one_of({1, 40, 40}) : one_of({1, 1, 1, 2, 40});
    workload_.protocol = is_one_in(8) ? mcl::Protocol::binary : mcl::Protocol::text;
    workload_.warm_up = 3s;

    for (int count = one_of({1, 1, 2}); count > 0; --count) add_callers();
    if (bottleneck_ == Bottleneck::renewal_thread || is_one_in(3)) add_holders();
    return std::move(workload_);
  }

 private:
  /// The distributions of the standard library differ between implementations, so none is used.
  template <class T>
  T one_of(std::initializer_list<T> choices) {
    return choices.begin()[random_() % choices.size()];
  }
  bool is_one_in(unsigned count) { return random_() % count == 0; }

  void add(std::string_view kind, Group group) {
    group.name = fmt::format("{}_{}", kind, workload_.groups.size() + 1);
    if (group.key_prefix.empty()) group.key_prefix = group.name;
    workload_.groups.push_back(std::move(group));
  }

  void add_callers() {
    switch (one_of({0, 0, 0, 1, 1, 1, 2, 3})) {
      case 0:
        return add_exclusive_callers();
      case 1:
        return add_zlock_callers();
      case 2:
        return add_readers_and_writer();
      default:
        return add_semaphore_callers();
    }
  }

  Group callers(Api api) {
    Group group{.name = {}, .api = api};
    group.processes = one_of({1, 1, 1, 2, 6});
    group.threads =
        std::min(one_of({1, 4, 12, 24, 40, 120}), max_threads_per_group / group.processes);
    group.shared_keys = one_of({0, 0, 0, 1, 4, 30});
    group.work = one_of<sim::Time>({0ms, 5ms, 20ms, 200ms, 1'500ms});
    group.pause = one_of<sim::Time>({0ms, 0ms, 20ms, 500ms});
    if (bottleneck_ != Bottleneck::any) aim_at_bottleneck(group);
    group.extra_work = 2 * group.work;
    if (is_one_in(5)) group.deadline = one_of<sim::Time>({200ms, 2s});
    group.options.timeout = one_of<milliseconds>({1'500ms, 3s, 10s, 30s, 30s});
    if (is_one_in(5)) group.options.max_wait = one_of<milliseconds>({100ms, 1s});
    return group;
  }

  /// Makes many threads of one process call without a pause, either briefly or for so long that
  /// their leases need renewals.
  void aim_at_bottleneck(Group& group) {
    group.processes = 1;
    group.threads = one_of({12, 24, 40, 120});
    group.shared_keys = 0;
    group.pause = 0s;
    group.work = bottleneck_ == Bottleneck::connections ? one_of<sim::Time>({0ms, 5ms})
                                                        : one_of<sim::Time>({200ms, 1'500ms});
  }

  void add_exclusive_callers() {
    Group group = callers(one_of({Api::lock, Api::async_lock, Api::with_lock, Api::nested_lock}));
    if (group.api == Api::lock || group.api == Api::async_lock)
      group.keys_per_call = one_of({1, 1, 1, 3, 40, 300});
    group.options.majority = is_one_in(8);
    add(name_of(group.api), throttled(group));
  }

  void add_zlock_callers() {
    Group group = callers(one_of(
        {Api::with_zlock, Api::with_zlock, Api::with_zlock, Api::zlock_lease, Api::nested_zlock}));
    add(name_of(group.api), throttled(group));
  }

  void add_readers_and_writer() {
    Group readers = callers(one_of({Api::lock, Api::async_lock, Api::with_lock}));
    readers.shared_keys = 1;
    readers.options.mode = mcl::Mode::shared;
    add("readers", throttled(readers));
    add("writer", {.name = {},
                   .key_prefix = workload_.groups.back().key_prefix,
                   .shared_keys = 1,
                   .pause = one_of<sim::Time>({200ms, 800ms, 3s})});
  }

  void add_semaphore_callers() {
    Group group = callers(one_of({Api::lock, Api::async_lock, Api::with_lock}));
    group.shared_keys = one_of({1, 4});
    group.options.slots = one_of<decltype(group.options.slots)>({2, 8, 50});
    add("slots", throttled(group));
  }

  void add_holders() {
    for (int count = one_of({1, 1, 2}); count > 0; --count) {
      Group group{.name = {}, .work = sim::never};
      group.keys_per_call = one_of({1, 1, 1, 40, 1'000});
      group.threads = std::min(one_of({1, 1, 6, 40}), max_keys_per_group / group.keys_per_call);
      group.options.timeout = one_of<milliseconds>({1'500ms, 3s, 3s, 10s, 30s});
      add("held", group);
    }
    workload_.duration = 20s;
  }

  /// Lengthens the pauses of a group that would otherwise be too expensive to simulate.
  [[nodiscard]] Group throttled(Group group) const {
    group.threads =
        std::min(group.threads, max_keys_per_group / (group.processes * group.keys_per_call));
    const int keys = group.processes * group.threads * group.keys_per_call;
    // During a stall, a fail-open call needs no round trip.
    const Situation& situation = workload_.situations.front();
    const int round_trips = situation.fault == Fault::stall ? 0 : 2;
    const sim::Time shortest_call =
        group.work + group.extra_work / 2 + round_trips * situation.round_trip;
    group.pause =
        std::max(group.pause, sim::Time(1s) * keys / max_locked_keys_per_second - shortest_call);
    return group;
  }

  std::mt19937_64 random_;
  Bottleneck bottleneck_ = Bottleneck::any;
  Workload workload_;
};

std::string describe(const Group& group) {
  const mcl::LockOptions& options = group.options;
  std::string text =
      fmt::format("{}, {} processes of {} threads, {} keys per call", name_of(group.api),
                  group.processes, group.threads, group.keys_per_call);
  if (group.shared_keys > 0) text += fmt::format(", {} choices of keys", group.shared_keys);
  if (group.work != sim::never)
    text += fmt::format(", work {} to {} ms, pause {} ms", group.work / 1ms,
                        (group.work + group.extra_work) / 1ms, group.pause / 1ms);
  text += fmt::format(", lease {} ms", options.timeout / 1ms);
  if (group.deadline) text += fmt::format(", deadline {} ms", *group.deadline / 1ms);
  if (options.max_wait > 0s) text += fmt::format(", max_wait {} ms", options.max_wait / 1ms);
  if (options.slots > 1) text += fmt::format(", {} slots", options.slots);
  return options.majority ? text + ", majority" : text;
}

}  // namespace

Row random_row(std::uint64_t number) {
  static std::deque<Workload> workloads;
  const Workload& workload = workloads.emplace_back(Generator(number).generate());
  return {&workload, workload.situations.front()};
}

std::string describe(const Workload& workload) {
  std::string text = fmt::format("# {} clients per process, {} protocol\n", workload.clients,
                                 workload.protocol == mcl::Protocol::text ? "text" : "binary");
  for (const Group& group : workload.groups)
    text += fmt::format("# {}: {}\n", group.name, describe(group));
  return text;
}

}  // namespace behavior::load
