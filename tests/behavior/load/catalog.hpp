// The dimensions of the load table. catalog.cpp lists the workloads and their situations.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "behavior/application.hpp"
#include "simulator/time.hpp"

namespace behavior::load {

using namespace std::chrono_literals;

enum class Api {
  lock,         ///< A Lock, or a LockSet for several keys.
  async_lock,   ///< The same, but acquired and released as an event loop does.
  with_lock,    ///< Its function takes a Lease.
  with_zlock,   ///< Its function takes no Lease, so the call starts with a short first lease.
  zlock_lease,  ///< `with_zlock` with a function that takes a Lease.
  nested_lock,  ///< `with_lock` inside another one, which locks a key of the thread's own.
  nested_zlock  ///< The same for `with_zlock`.
};

/// Threads that repeat one call. Each group has one line in the table.
struct Group {
  std::string name;
  std::string key_prefix = name;  ///< Groups with the same prefix contend for their keys.
  Api api = Api::lock;
  int processes = 1;  ///< The group runs in this many of the workload's processes.
  int threads = 1;    ///< Per process.
  /// The number of keys among which the calls choose at random. With 0, no key is contended.
  int shared_keys = 0;
  int keys_per_call = 1;
  /// The hold time. With sim::never, a call holds its lock until it is lost.
  sim::Time work = 5ms;
  sim::Time extra_work = 0s;  ///< Each call works for a random part of this time in addition.
  sim::Time pause = 0s;       ///< The mean time between two calls of a thread.
  sim::Time ramp_up = 1s;     ///< The threads start evenly spread over this time.
  std::optional<sim::Time> deadline = {};  ///< Counts from the start of each call.
  mcl::LockOptions options = {};           ///< A ZLock uses only `timeout` and `max_wait`.
};

enum class Fault { none, late, loss, stall, restart };

/// The round trip times that have a name. The simulator adds about 0.3 ms to each round trip.
constexpr sim::Time near = 0ms;
constexpr sim::Time far = 20ms;

struct Situation {
  enum class Flags { recommended, stock };  ///< With and without -M -F.

  sim::Time round_trip;
  Flags flags = Flags::recommended;
  Fault fault = Fault::none;

  [[nodiscard]] std::string name() const;
};

struct Workload {
  std::string name;
  std::vector<Group> groups;
  std::vector<Situation> situations;
  int clients = 1;  ///< Per process. The threads of each group are spread over them.
  mcl::Protocol protocol = mcl::Protocol::text;
  sim::Time warm_up = 2s;
  sim::Time duration = 10s;  ///< The measured time, to which a stall or a restart adds.
};

struct Row {
  const Workload* workload;
  Situation situation;

  [[nodiscard]] std::string name() const { return workload->name + " " + situation.name(); }
};

[[nodiscard]] std::vector<Row> list_rows();

}  // namespace behavior::load
