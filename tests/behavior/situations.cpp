// The situations of a call, each of which consists of a context and at most one fault.
#include <fmt/format.h>

#include "simulator/network_faults.hpp"
#include "simulator/random.hpp"
#include "world.hpp"

namespace behavior {

namespace {

using Faults = Context::Faults;
using Effect = Fault::Effect;

// These times are no multiples of a round trip, so that no two events of a cell coincide.
constexpr sim::Time short_hold = 103ms;
constexpr sim::Time long_hold = 2'203ms;
constexpr sim::Time beyond_wait_timeout = 8'003ms;

bool has_several_holders(const Kind& kind) { return kind.has_several_holders(); }
bool has_three_servers(const Kind& kind) { return kind.deployment == Deployment::three_servers; }
bool has_proxy(const Kind& kind) { return kind.deployment == Deployment::proxy; }
bool has_shared_server_list(const Kind& kind) { return !kind.client.best_effort; }

void hold_last_key(World& world, sim::Time time) {
  world.hold_elsewhere({world.keys().back()}, world.writer(), time);
}

/// The job outlasts a lease, and its thread renews that lease.
void run_local_job(World& world) {
  world.options.timeout = 3s;
  mcl::LockOptions job = world.writer();
  job.timeout = 3s;
  job.renew = true;
  world.hold_in_thread({world.keys().back()}, job, 4'003ms);
}

void crash_holder(World& world) {
  mcl::LockOptions options = world.writer();
  options.timeout = 1s;
  world.hold_elsewhere(world.keys(), options, beyond_wait_timeout).kill();
}

/// Another process locks the last key and then the outer one, which deadlocks with `nested`.
void lock_in_opposite_order(World& world) {
  sim::seed_with(0);  // The ids of the processes decide which one breaks the deadlock.
  world.options.max_wait = {};
  world.run_elsewhere([&] {
    const mcl::MemcachedClient client = world.new_client();
    mcl::with_zlock<Conflict>(client, world.keys().back(), [&] {
      sim::sleep(203ms);
      mcl::with_zlock<Conflict>(client, std::string(outer_key), [] {})();
    })();
  });
  sim::sleep(short_hold);
}

void hold_for(World& world, sim::Time time) {
  world.acquire_all();
  sim::sleep(time);
}

void hold_before_readers(World& world) {
  hold_for(world, long_hold);
  for (int reader = 0; reader < 3; ++reader) world.wait_elsewhere(mcl::Mode::shared);
  sim::sleep(403ms);
}

void freeze_during_work(World& world) {
  world.halfway_through_work = [&] { world.servers.front().pause(); };
}

/// The work then outlasts the leases that the holder had when the server failed.
void kill_during_work(World& world) {
  world.options.timeout = 3s;
  world.halfway_through_work = [&] { world.servers.front().stop(); };
  hold_for(world, long_hold);
}

void hold_with_max_hold(World& world) {
  world.options.timeout = 3s;
  world.options.max_hold = 6s;
  hold_for(world, long_hold);
}

void hold_with_min_lock_time(World& world) {
  world.options.timeout = 2s;
  world.options.at_least = 20s;
  hold_for(world, short_hold);
}

void hold_beside_other_holder(World& world, sim::Time other_time) {
  world.hold_elsewhere(world.all_keys(), world.kind.options, other_time);
  hold_for(world, long_hold);
}

/// A burst of other calls opens connections that are newer than the held locks.
void grow_pool(World& world) {
  std::vector<std::jthread> burst;
  for (int index = 0; index < 8; ++index) {
    burst.emplace_back([&, index] {
      mcl::LockSet set(world.client, keys_named(fmt::format("burst{}", index), 3), world.writer());
      set.lock();
      (void)set.release();
    });
  }
}

void break_last_key(World& world) {
  for (const sim::Server& server : world.servers) {
    for (const char* const replica : {"", "^1^", "^2^"})
      server.ask("delete " + world.kind.client.prefix + replica + world.keys().back());
  }
}

/// Begins to replace server 1 with the spare server.
void begin_list_change(World& world) {
  std::string next = world.server_list;
  next.replace(0, world.servers.front().address().size(), world.servers.back().address());
  sim::Process([&] {
    (void)mcl::move_servers(world.new_client(), next, {.part = mcl::MoveOptions::Part::begin});
  }).join();
}

/// The client has seen a request to the frozen server time out.
void freeze_noticeably(World& world, sim::Server& server) {
  server.pause();
  try {
    AnyLock other = world.make_lock(keys_named("other", 16));
    std::visit([](auto& lock) { lock.lock(); }, other);
  } catch (const mcl::Error&) {
  }
  sim::sleep(1'503ms);
}

void close_next_connection(sim::Server& server) {
  server.lets_pass = [passes = 0](const sim::Host& /*client*/) mutable { return ++passes != 2; };
}

/// Adds the fault for each server in turn. Only the first exists in every deployment.
void add_for_each_server(std::vector<Fault>& all, const std::string& name, Effect effect,
                         Faults part_of, const std::function<void(World&, sim::Server&)>& inject) {
  for (std::size_t index = 0; index < 3; ++index) {
    // The servers of a sharded set differ only in whether they store the first and the last key.
    const auto applies_to = [index](const Kind& kind) {
      return index == 0 || kind.options.majority || (index == 1 && has_three_servers(kind));
    };
    all.push_back({fmt::format("{}_{}", name, index + 1),
                   [=](World& world) { inject(world, world.servers[index]); }, effect, part_of,
                   applies_to});
  }
}

std::vector<Fault> make_faults() {
  using enum Fault::Effect;
  std::vector<Fault> all;
  const auto add = [&](const std::string& name, Effect effect, Faults part_of, auto inject) {
    add_for_each_server(all, name, effect, part_of,
                        [=](World& /*world*/, sim::Server& server) { inject(server); });
  };
  add("killed", fails_one, Faults::basic, [](sim::Server& server) { server.stop(); });
  add("frozen", hangs_one, Faults::basic, [](sim::Server& server) { server.pause(); });
  add_for_each_server(all, "known_frozen", hangs_one, Faults::all, freeze_noticeably);
  add("offline", hangs_one, Faults::all,
      [](sim::Server& server) { sim::partition(&server.host(), sim::anyone); });
  add("slow", slows_one, Faults::all,
      [](sim::Server& server) { server.host().lag = slow_round_trip; });
  add("reset", fails_one, Faults::all, close_next_connection);
  add("restarted", wipes_one, Faults::basic, [](sim::Server& server) { server.restart(); });
  add("flushed", wipes_one, Faults::all, [](sim::Server& server) { server.ask("flush_all"); });

  const auto freeze_all = [](World& world) {
    for (sim::Server& server : world.servers) server.pause();
  };
  all.push_back({"all_frozen", freeze_all, hangs_all, Faults::all, has_three_servers});
  all.push_back({"list_change", begin_list_change, other, Faults::all, has_shared_server_list});
  all.push_back({"dead_node", [](World& world) { world.proxy->kill_node(); }, fails_one,
                 Faults::basic, has_proxy});
  all.push_back({"hung_node", [](World& world) { world.proxy->hang_node(); }, hangs_one,
                 Faults::basic, has_proxy});
  return all;
}

}  // namespace

const std::vector<Context>& contexts() {
  using enum Phase;
  using enum Context::Health;
  static const std::vector<Context> all{
      {"free", acquiring, [](World& /*world*/) {}, Faults::all},
      {"new_client", acquiring,
       [](World& world) { world.client = world.new_client(world.warnings); }},
      {"grown_pool", acquiring, grow_pool},
      {"busy_100ms", acquiring, [](World& world) { hold_last_key(world, short_hold); },
       Faults::basic},
      {"all_busy_100ms", acquiring,
       [](World& world) { world.hold_elsewhere(world.keys(), world.writer(), short_hold); }},
      {"busy", acquiring, [](World& world) { hold_last_key(world, beyond_wait_timeout); }},
      {"local_job", acquiring, run_local_job},
      {"second_holder", acquiring,
       [](World& world) {
         world.hold_elsewhere(world.keys(), world.kind.options, beyond_wait_timeout);
       },
       Faults::basic, healthy, has_several_holders},
      {"dead_holder", acquiring, crash_holder, Faults::none, faulty},
      {"frozen_in_work", acquiring, freeze_during_work, Faults::none, faulty,
       [](const Kind& kind) { return kind.type != mcl::LockType::lock; }},
      {"opposite_order", acquiring, lock_in_opposite_order, Faults::none, faulty,
       [](const Kind& kind) { return kind.type == mcl::LockType::zlock; }},

      {"held", holding, [](World& world) { hold_for(world, long_hold); }, Faults::all},
      {"just_acquired", holding, [](World& world) { world.acquire_all(); }},
      {"grown_pool", holding, [](World& world) { hold_for(world, long_hold), grow_pool(world); }},
      {"waiter", holding,
       [](World& world) {
         hold_for(world, long_hold), world.wait_elsewhere(mcl::Mode::exclusive), sim::sleep(403ms);
       },
       Faults::basic},
      {"local_waiter", holding,
       [](World& world) { hold_for(world, long_hold), world.wait_in_thread(), sim::sleep(403ms); }},
      {"second_holder", holding,
       [](World& world) { hold_beside_other_holder(world, beyond_wait_timeout); }, Faults::basic,
       healthy, has_several_holders},
      {"last_holder", holding, [](World& world) { hold_beside_other_holder(world, 1'503ms); },
       Faults::none, healthy, has_several_holders},
      {"waiting_readers", holding, hold_before_readers, Faults::none, healthy,
       [](const Kind& kind) { return !kind.has_several_holders(); }},
      {"killed_in_work", holding, kill_during_work, Faults::none, faulty,
       [](const Kind& kind) { return kind.options.renew; }},
      {"max_hold_6s", holding, hold_with_max_hold, Faults::none, faulty,
       [](const Kind& kind) { return kind.options.renew; }},
      {"at_least_20s", holding, hold_with_min_lock_time, Faults::basic, healthy,
       [](const Kind& kind) {
         return std::set<std::string>{"lock", "sharded", "majority"}.contains(kind.name);
       }},
      {"broken", holding, [](World& world) { hold_for(world, long_hold), break_last_key(world); },
       Faults::none, faulty},
      {"expired", holding, [](World& world) { hold_for(world, 42'203ms); }, Faults::none, faulty,
       [](const Kind& kind) { return !kind.options.renew; }},
  };
  return all;
}

const std::vector<Fault>& faults() {
  static const std::vector<Fault> all = make_faults();
  return all;
}

}  // namespace behavior
