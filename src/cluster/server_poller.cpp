#include "server_poller.hpp"

#include <algorithm>
#include <exception>
#include <optional>

#include "../base/failure.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

constexpr milliseconds shortest_poll_interval{500};

milliseconds poll_interval(const Cluster& cluster, milliseconds lease) {
  return std::max(std::max(lease, cluster.options().restart_window) / 6, shortest_poll_interval);
}

Scheduler::Times poll_after(milliseconds pause) {
  const auto due = Clock::now() + pause;
  return {due, due + std::chrono::hours(1)};  // no other request is cut short for a poll
}

/// Avoids the server until the next poll has surely ended. The time is limited, because a forked
/// child has no poll that would end it.
void avoid_server(const Cluster& cluster, Server& server) {
  const ClientOptions& options = cluster.options();
  const auto poll = shortest_poll_interval + options.connect_timeout + options.operation_timeout;
  server.health().avoid_until(Clock::now() + 2 * poll);
}

void poll_now(Cluster& cluster, Server& server, milliseconds lease, milliseconds limit) {
  try {
    const Snapshot seen = server.read_item({}, limit);
    server.health().stop_avoiding();
    (void)cluster.admit(server, no_key(), seen, lease, RestartGuard::off);
  } catch (const Error& error) {
    if (server.health().is_avoided()) avoid_server(cluster, server);
    Event event;
    const bool differs = is_a<ServersDiffer>(error);
    event.kind = differs ? EventKind::servers_differ : EventKind::unavailable;
    event.server = server.name();
    event.detail = error.what();
    cluster.notify(event);
  }
}

class RestartPoll final : public Scheduler::Task {
 public:
  RestartPoll(const std::shared_ptr<Cluster>& cluster, Server& server)
      : cluster_(cluster), server_(server) {}

  void repeat_until(Clock::time_point end) noexcept { end_ = std::max(end_.load(), end); }

  std::optional<Scheduler::Times> run(milliseconds limit) override {
    const auto cluster = cluster_.lock();
    if (!cluster) return std::nullopt;
    poll_now(*cluster, server_, {}, limit);
    const Scheduler::Times next = poll_after(2 * shortest_poll_interval);
    return next.due < end_.load() ? std::optional(next) : std::nullopt;
  }

 private:
  const std::weak_ptr<Cluster> cluster_;
  Server& server_;  // lives as long as the cluster
  std::atomic<Clock::time_point> end_{};
};

class ServerPoll final : public Scheduler::Task {
 public:
  ServerPoll(const std::shared_ptr<Cluster>& cluster, Server& server, milliseconds lease)
      : cluster_(cluster), server_(server), lease_(lease) {}

  std::optional<Scheduler::Times> run(milliseconds limit) override {
    const auto cluster = cluster_.lock();
    if (!cluster) return std::nullopt;
    const auto listed = other_servers(cluster->membership(), nullptr);
    const bool is_listed = std::find(listed.begin(), listed.end(), &server_) != listed.end();
    if (is_listed) poll_now(*cluster, server_, lease_, limit);
    poll_servers(cluster, lease_);  // schedules the next poll, and those of new servers
    if (is_listed && server_.health().is_avoided()) return poll_after(shortest_poll_interval);
    return std::nullopt;
  }

 private:
  const std::weak_ptr<Cluster> cluster_;
  Server& server_;  // lives as long as the cluster
  const milliseconds lease_;
};

void poll_within(milliseconds pause, const std::shared_ptr<Cluster>& cluster, Server& server,
                 milliseconds lease) noexcept {
  try {
    const auto* poll = server.poll.find();
    if (poll == nullptr) {
      poll = &server.poll.get(std::make_shared<ServerPoll>(cluster, server, lease));
    }
    server.acquiring().schedule(*poll, poll_after(pause));
  } catch (const std::exception&) {  // no thread or memory: the next acquire tries again
  }
}

}  // namespace

void poll_servers(const std::shared_ptr<Cluster>& cluster, milliseconds lease) noexcept {
  const Membership& membership = cluster->membership();
  for (const Routing* const list : {membership.list, membership.next}) {
    if (list == nullptr) continue;
    for (Server* const server : list->servers()) {
      const bool is_new = server->poll.find() == nullptr && !server->restart_tracker().knows_any();
      poll_within(is_new ? milliseconds(0) : poll_interval(*cluster, lease), cluster, *server,
                  lease);
    }
  }
}

void poll_restarted_server(const std::shared_ptr<Cluster>& cluster, Server& server,
                           Clock::time_point until) noexcept {
  try {
    const auto& poll = server.restart_poll.get(std::make_shared<RestartPoll>(cluster, server));
    static_cast<RestartPoll&>(*poll).repeat_until(until);
    // The first client makes the item, with several connections. The others need not try that too.
    const milliseconds pause = random_time_below(shortest_poll_interval);
    server.acquiring().schedule(poll, poll_after(pause));
  } catch (const std::exception&) {  // no thread or memory: the next request makes the item
  }
}

void poll_unresponsive_server(const std::shared_ptr<Cluster>& cluster, Server& server,
                              milliseconds lease) noexcept {
  avoid_server(*cluster, server);
  poll_within(milliseconds(0), cluster, server, lease);
}

}  // namespace memcachedlock::detail
