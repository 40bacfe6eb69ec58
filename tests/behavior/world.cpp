#include "world.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <future>
#include <utility>

#include "simulator/faults.hpp"
#include "simulator/network_faults.hpp"
#include "simulator/random.hpp"
#include "support/key_at.hpp"
#include "wire/record.hpp"

namespace behavior {

namespace {

void lock_and_release(const mcl::MemcachedClient& client, const mcl::LockOptions& options) {
  mcl::LockSet set(client, keys_named("warm", 16), options);
  set.lock();
  (void)set.release();
}

void hold(const mcl::MemcachedClient& client, const Keys& keys, const mcl::LockOptions& options,
          sim::Time time, std::promise<void>& acquired) {
  mcl::LockSet set(client, keys, options);
  set.lock();
  acquired.set_value();
  sim::sleep(time);
}

}  // namespace

World::World(const Kind& lock_kind)
    : kind(lock_kind),
      options(kind.options),
      server_list(start_servers()),
      client(new_client(warnings)) {
  options.max_wait = 5s;
  sim::Process([this] { lock_and_release(new_client(), writer()); }).join();
  // Expiry times are whole seconds, so the table would otherwise depend on the setup's duration.
  sim::sleep(41s - sim::now() % 1s);
  // The second call reads the clocks of the servers again.
  lock_and_release(client, kind.options);
  sim::sleep(3s - sim::now() % 1s);
  lock_and_release(client, kind.options);
}

std::string World::start_servers() {
  sim::fix_schedule();
  sim::faults.preempt = 0;
  sim::faults.latency = 1us;
  const std::size_t count = kind.deployment == Deployment::three_servers ? 3 : 1;
  std::string list;
  for (std::size_t index = 0; index <= count; ++index) {
    sim::Server& server = servers.emplace_back(sim::ServerOptions{
        .is_unused = true, .allows_evictions = kind.deployment == Deployment::evicting_server});
    server.host().lag = round_trip;
    server.after_command = [this](auto /*command*/, auto /*key*/) { ++commands; };
    if (index < count) list += (index == 0 ? "" : ",") + server.address();
  }
  if (kind.deployment == Deployment::proxy) proxy.emplace(servers.front(), commands);
  return list;
}

void World::choose_keys(int size, int lock_objects) {
  for (int index = 0; index < lock_objects; ++index) {
    Keys& chosen = key_sets_.emplace_back(keys_named(fmt::format("row{}", index), size));
    for (std::string* const key : {&chosen.front(), &chosen.back()})
      *key = key_at(client, servers.front().address(), *key);
  }
}

Keys World::all_keys() const {
  Keys all;
  for (const Keys& set : key_sets_) all.insert(all.end(), set.begin(), set.end());
  return all;
}

mcl::MemcachedClient World::new_client(std::shared_ptr<Warnings> observer) const {
  mcl::ClientOptions client_options = kind.client;
  client_options.observer = std::move(observer);
  return mcl::MemcachedClient(server_list, client_options);
}

AnyLock World::make_lock(const Keys& lock_keys) const {
  if (lock_keys.size() > 1) return mcl::LockSet(client, lock_keys, options, kind.type);
  if (kind.type == mcl::LockType::lock) return mcl::Lock(client, lock_keys.front(), options);
  if (kind.type == mcl::LockType::rlock) return mcl::RLock(client, lock_keys.front(), options);
  return mcl::ZLock<Conflict>(client, lock_keys.front(),
                              {.timeout = options.timeout, .max_wait = options.max_wait});
}

std::deque<AnyLock>& World::locks() {
  while (locks_.size() < key_sets_.size()) locks_.push_back(make_lock(key_sets_[locks_.size()]));
  return locks_;
}

void World::acquire_all() {
  for (AnyLock& any : locks()) std::visit([](auto& lock) { lock.lock(); }, any);
}

sim::Process& World::hold_elsewhere(const Keys& held, const mcl::LockOptions& with,
                                    sim::Time time) {
  std::promise<void> acquired;
  sim::Process& holder =
      processes_.emplace_back([&, time] { hold(new_client(), held, with, time, acquired); });
  acquired.get_future().wait();
  return holder;
}

void World::hold_in_thread(const Keys& held, const mcl::LockOptions& with, sim::Time time) {
  std::promise<void> acquired;
  threads_.emplace_back([&, time] { hold(client, held, with, time, acquired); });
  acquired.get_future().wait();
}

void World::wait_elsewhere(mcl::Mode mode) {
  processes_.emplace_back([this, mode] { wait_for_last_key(new_client(), mode); });
}

void World::wait_in_thread() {
  threads_.emplace_back([this] { wait_for_last_key(client, mcl::Mode::exclusive); });
}

void World::wait_for_last_key(const mcl::MemcachedClient& by, mcl::Mode mode) try {
  mcl::Lock lock(by, keys().back(),
                 {.renew = false, .mode = mode, .majority = kind.options.majority});
  if (!lock.try_lock_for(8s)) return;
  handed_over_at = sim::now();
  waiter_timeouts = sim::running->socket_timeouts;
} catch (const mcl::Error&) {  // The cell then shows no handoff.
}

void World::join_others() {
  processes_.clear();
  threads_.clear();
}

void World::work_for(sim::Time time) {
  sim::sleep(time / 2);
  if (const auto action = std::exchange(halfway_through_work, nullptr)) action();
  sim::sleep(time / 2);
}

void World::end_faults() {
  for (sim::Server& server : servers) {
    server.start();
    server.resume();
    server.host().lag = round_trip;
  }
  sim::heal_network();
  if (proxy) proxy->recover();
}

int World::count_locked_keys() const {
  const std::string own_prefix = mcl::own_token_prefix();
  const auto is_own = [&](const mcl::detail::Entry& entry) {
    return entry.acquisition_id.starts_with(own_prefix) &&
           !entry.has_ended(sim::Clock().since_1970() / 1s);
  };
  const auto is_locked = [&](const std::string& key) {
    for (const sim::Server& server : servers) {
      for (const char* const replica : {"", "^1^", "^2^"}) {
        const auto record =
            mcl::detail::Record::parse(server.get(kind.client.prefix + replica + key));
        if (record && std::ranges::any_of(record->entries, is_own)) return true;
      }
    }
    return false;
  };
  return static_cast<int>(std::ranges::count_if(all_keys(), is_locked));
}

}  // namespace behavior
