// Random work under random faults: plan.hpp says what a seed may choose. Once the faults have
// ended, each thread must get a lock again, and a move must come to its end.
#include <memcachedlock/move_servers.hpp>

#include "scenario.hpp"
#include "workload/client.hpp"
#include "workload/nemesis.hpp"
#include "workload/recovery_checker.hpp"

namespace workload {
namespace {

/// A program that is started again until it has succeeded, as by a supervisor.
class Service {
 public:
  Service(const World& world, const sim::Process*& present, std::function<bool()> main)
      : supervisor_([this, &world, &present, main = std::move(main)] {
          while (true) {
            const sim::Process process([&] { is_done_ = main(); },
                                       draw_clock(world.plan, sim::Role::client));
            present = &process;
            process.join();
            present = nullptr;
            if (is_done_) return;
            sim::sleep(sim::between(50ms, 2s));
          }
        }) {}
  [[nodiscard]] bool is_done() const { return is_done_; }

 private:
  bool is_done_ = false;
  std::jthread supervisor_;
};

/// Uses the first server list once, as a running system has done long ago.
void put_into_service(World& world) {
  const mcl::MemcachedClient client(world.list);
  mcl::Lock first(client, "first",
                  {.timeout = std::max(world.plan.longest_lease, world.plan.daily_lease)});
  first.lock();
  EXPECT_EQ(first.release(), mcl::Release::released);
}

void find_calm_keys(World& world) {
  const Plan& plan = world.plan;
  if (plan.weather == Weather::rough || plan.weather == Weather::restarts) return;
  for (std::size_t key = 0; key < plan.keys.size(); ++key) {
    if (plan.weather == Weather::calm || !world.fleet.may_keep(0, key)) world.calm_keys.insert(key);
  }
}

/// The operator of a move. Returns whether the move has ended.
bool change_server_list(World& world) {
  const Plan& plan = world.plan;
  const bool drops = plan.move == Move::drop_dead_server;
  const std::string to =
      world.fleet.list(plan.move == Move::add_server ? 0 : 1, plan.servers + (drops ? 0 : 1));
  const mcl::MemcachedClient client(world.fleet.list(0, plan.servers),
                                    {.restart_window = plan.longest_lease});
  sim::sleep(sim::between(100ms, plan.length / 2));
  mcl::MoveOptions options;
  if (drops) options.gone = mcl::parse_servers(world.fleet.address(0));
  if (drops && world.fleet[0].is_running()) world.fleet.stop(0);
  try {
    sim::note("moves to {}", to);
    world.aimed_faults.aim_at(sim::this_host(), "a move", 100);
    if (sim::chance(0.3)) {
      options.part = mcl::MoveOptions::Part::begin;
      mcl::move_servers(client, to, options);
      world.list = to;
      sim::sleep(sim::between(10ms, plan.length / 4));
      options.part = mcl::MoveOptions::Part::finish;
    }
    mcl::move_servers(client, to, options);
  } catch (const mcl::Error& error) {
    if (plan.weather == Weather::calm) throw;
    sim::note("the move has failed: {}", error.what());
    return false;
  }
  sim::count("moves");
  world.list = to;
  world.moved = sim::now();
  return true;
}

/// A client whose list has one more server is refused, whichever server its key has.
bool use_another_list(World& world) {
  const mcl::MemcachedClient client(world.fleet.list(0, world.fleet.size()));
  mcl::Lock lock(client, key_name(sim::below(100)), {.timeout = world.plan.longest_lease});
  try {
    lock.lock();
    sim::fail("a client with another server list holds a lock");
  } catch (const mcl::ServersDiffer&) {
    sim::count("refused: lists differ");
    return true;
  } catch (const mcl::Unavailable&) {
    return false;
  }
}

/// A process that holds a key with each of many clients, and new processes that ask for these keys
/// until the faults end. No restart may give them one.
class ManyClients {
 public:
  explicit ManyClients(const World& world) : world_(world) {}

  void run() {
    const sim::Process holder([this] { hold(); });
    while (!world_.have_faults_ended()) {
      if (held_ > 0) sim::Process([this] { ask(); }).join();
      sim::sleep(sim::between(50ms, 500ms));
    }
    holder.kill();
  }

 private:
  [[nodiscard]] mcl::Lock lock_with_new_client(std::size_t key) const {
    return mcl::Lock(mcl::MemcachedClient(world_.list, {.restart_window = restart_pause}),
                     fmt::format("own-{}", key),
                     {.timeout = 1h,
                      .renew = false,
                      .on_unavailable = mcl::OnUnavailable::retry,
                      .restart_guard = mcl::RestartGuard::pause});
  }

  void hold() {
    std::deque<mcl::Lock> locks;
    for (; held_ < world_.plan.more_clients; ++held_)
      locks.emplace_back(lock_with_new_client(held_)).lock();
    sim::sleep(1h);
  }

  void ask() const {
    try {
      if (lock_with_new_client(sim::below(held_)).try_lock_for(500ms))
        sim::fail("a newcomer has taken a lock from a process with {} clients", held_);
      sim::count("checked: a lock of one of many clients");
    } catch (const mcl::Unavailable&) {
      sim::count("refused: unavailable");
    }
  }

  const World& world_;
  std::size_t held_ = 0;
};

void run(std::optional<Weather> weather, BestEffort best_effort = BestEffort::none) {
  World world{Plan::draw(weather, best_effort)};
  const Plan& plan = world.plan;
  find_calm_keys(world);
  if (!plan.has_first_use && best_effort != BestEffort::all) put_into_service(world);
  sim::faults = plan.faults;

  std::vector<std::function<bool()>> programs(plan.processes,
                                              [&] { return Client(world, world.list).run(); });
  if (plan.move != Move::none) programs.emplace_back([&] { return change_server_list(world); });
  if (plan.lists_differ) programs.emplace_back([&] { return use_another_list(world); });
  std::vector<const sim::Process*> processes(programs.size());
  std::deque<Service> services;
  for (std::size_t at = 0; at < programs.size(); ++at) {
    services.emplace_back(world, processes[at], programs[at]);
  }
  std::jthread many_clients;
  if (plan.more_clients > 0) many_clients = std::jthread([&] { ManyClients(world).run(); });
  deal_blows(world, processes);

  const sim::Time limit = sim::now() + 120s + 30 * plan.longest_lease;
  for (std::size_t at = 0; at < services.size(); ++at) {
    while (!services[at].is_done()) {
      if (sim::now() > limit) {
        sim::fail("no progress after the faults: {} is not served",
                  processes[at] != nullptr ? processes[at]->host().name : "a service");
      }
      check_recovery(world);
      sim::sleep(200ms);
    }
  }
}

TEST(Workload, KeepsAllPromises) { run(std::nullopt); }
TEST(RestartWorkload, FreesAndLosesNoLock) { run(Weather::restarts); }

// These plans have no majority locks or server list changes, and each client's wall clock is within
// 1 s of the servers' clocks, as best-effort mode requires.
TEST(BestEffortWorkload, Alone) { run(std::nullopt, BestEffort::all); }
TEST(BestEffortWorkload, MixedWithDefaultClients) { run(std::nullopt, BestEffort::some); }

}  // namespace
}  // namespace workload
