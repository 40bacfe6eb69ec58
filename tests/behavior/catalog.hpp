// The dimensions of the behavior table. Each has a source file that lists its values.
#pragma once

#include <array>
#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <string>
#include <vector>

namespace mcl = memcachedlock;

namespace behavior {

class World;

/// The numbers of keys, which are the columns of the table.
constexpr std::array sizes{1, 2, 10, 40, 100};

enum class Deployment { one_server, evicting_server, three_servers, proxy };

/// A kind of lock, which has one file of the table.
struct Kind {
  std::string name;
  /// The kind whose rows the file does not repeat. If it is empty, the file has all rows.
  std::string base;
  Deployment deployment = Deployment::one_server;
  mcl::LockType type = mcl::LockType::lock;
  mcl::LockOptions options = {};
  mcl::ClientOptions client = {};

  [[nodiscard]] bool has_several_holders() const {
    return options.mode == mcl::Mode::shared || options.slots > 1;
  }
};

/// Selects the kinds for which a row exists. An empty filter selects all of them.
using KindFilter = std::function<bool(const Kind&)>;

/// Whether the measured process holds the keys when the call begins. A `releasing` call runs in the
/// same contexts as a `holding` one.
enum class Phase { acquiring, holding, releasing };

struct Call {
  std::string name;
  Phase phase;
  /// Makes the call and returns its result, as one word.
  std::function<std::string(World&)> run;
  KindFilter applies_to = {};
  int lock_objects = 1;  ///< Each has keys of its own.
  int max_keys = sizes.back();
};

/// What the processes have done before the call.
struct Context {
  /// How many of the faults are combined with a context.
  enum class Faults { none, basic, all };
  enum class Health { healthy, faulty };

  std::string name;
  Phase phase;
  std::function<void(World&)> arrange;
  Faults faults = Faults::none;
  Health health = Health::healthy;
  KindFilter applies_to = {};
};

/// What happens to the servers just before the call, and lasts until its locks are destroyed.
struct Fault {
  enum class Effect { hangs_one, slows_one, fails_one, wipes_one, hangs_all, other };

  std::string name;
  std::function<void(World&)> inject;
  Effect effect;
  Context::Faults part_of;
  KindFilter applies_to = {};
};

[[nodiscard]] const std::vector<Kind>& kinds();
[[nodiscard]] const std::vector<Call>& calls();
[[nodiscard]] const std::vector<Context>& contexts();
[[nodiscard]] const std::vector<Fault>& faults();

}  // namespace behavior
