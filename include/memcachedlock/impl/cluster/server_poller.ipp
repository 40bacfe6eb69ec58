#include "server_poller.hpp"

#include <algorithm>
#include <exception>
#include <optional>

#include "../base/default_observer.hpp"
#include "../base/event_buffer.hpp"
#include "../base/failure.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/detail/messages/evictions.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

constexpr milliseconds shortest_poll_interval{500};

milliseconds poll_interval(const Cluster& cluster, milliseconds lease) {
  return std::max(std::max(lease, cluster.options().restart_window) / 6, shortest_poll_interval);
}

Scheduler::Times poll_times_after(milliseconds delay) {
  return Scheduler::Times::low_priority(Clock::now() + delay);
}

Scheduler::Times next_probe_times(Server& server) {
  const auto delay =
      std::chrono::ceil<milliseconds>(server.breaker().next_probe_at() - Clock::now());
  return poll_times_after(std::max(delay, milliseconds(0)));
}

bool is_in_server_lists(const Cluster& cluster, const Server& server) {
  const auto listed_servers = other_servers(cluster.membership(), nullptr);
  return std::ranges::contains(listed_servers, &server);
}

void note_successful_probe(Server& server, Clock::time_point began) {
  using Result = CircuitBreaker::ProbeResult;
  server.breaker().note_probe(server.is_slow() ? Result::slow : Result::fast, began, Clock::now());
}

/// Returns the error message if the poll fails.
std::optional<std::string> poll_now(Cluster& cluster, Server& server, milliseconds lease,
                                    milliseconds limit) {
  try {
    const auto began = Clock::now();
    const Snapshot snapshot = read_metadata(server, {}, limit);
    note_successful_probe(server, began);
    (void)cluster.coordination().admit(server, placeholder_key(), snapshot, lease,
                                       RestartGuard::off);
    return std::nullopt;
  } catch (const Error& error) {
    const auto kind =
        is_instance_of<ServersDiffer>(error) ? EventKind::servers_differ : EventKind::unavailable;
    notify_observer(cluster.options(),
                    {.kind = kind, .server = server.name(), .detail = error.what()});
    return error.what();
  }
}

class RestartPoll final : public Scheduler::Task {
 public:
  RestartPoll(const std::shared_ptr<Cluster>& cluster, Server& server)
      : cluster_(cluster), server_(server) {}

  void repeat_until(Clock::time_point end) noexcept {
    repeat_until_ = std::max(repeat_until_.load(), end);
  }

  std::optional<Scheduler::Times> run(milliseconds limit) override {
    const auto cluster = cluster_.lock();
    if (!cluster) return std::nullopt;
    poll_now(*cluster, server_, {}, limit);
    const Scheduler::Times next = poll_times_after(2 * shortest_poll_interval);
    return next.due < repeat_until_.load() ? std::optional(next) : std::nullopt;
  }

 private:
  const std::weak_ptr<Cluster> cluster_;
  Server& server_;  // Owned by the cluster, so valid only while the cluster is alive.
  std::atomic<Clock::time_point> repeat_until_{};
};

class ServerPoll final : public Scheduler::Task {
 public:
  ServerPoll(const std::shared_ptr<Cluster>& cluster, Server& server, milliseconds lease)
      : cluster_(cluster), server_(server), lease_(lease) {}

  std::optional<Scheduler::Times> run(milliseconds limit) override {
    const auto cluster = cluster_.lock();
    if (!cluster) return std::nullopt;
    if (is_in_server_lists(*cluster, server_))
      warn_if_still_failing(cluster->options(), find_failure(*cluster, limit));
    // Schedule the next poll of this server, and the first poll of any newly listed one.
    poll_servers(cluster, lease_);
    return std::nullopt;
  }

 private:
  /// Polls the server, and returns why it cannot store a replica.
  std::optional<std::string> find_failure(Cluster& cluster, milliseconds limit) {
    if (const auto error = poll_now(cluster, server_, lease_, limit))
      return std::string(without_library_prefix(*error));
    if (server_.clock_reader().has_evicted())
      return server_.name() + " has evicted items; " + eviction_advice;
    return std::nullopt;
  }

  /// The quorum hides the failure from all callers, so this warning may be its only sign.
  void warn_if_still_failing(const ClientOptions& options,
                             const std::optional<std::string>& error) {
    if (!error) return next_warning_at_.reset();
    const auto now = Clock::now();
    if (!next_warning_at_) next_warning_at_ = now + std::chrono::seconds(5);
    if (now < *next_warning_at_) return;
    next_warning_at_ = now + std::chrono::minutes(1);

    const std::string text =
        "majority locks that use " + server_.name() +
        " cannot survive another failure until you restore that server: " + *error;
    if (!options.observer) return report_warning(WarningKind::degraded_quorum, text);
    notify_warning(options, WarningKind::degraded_quorum, text);
  }

  const std::weak_ptr<Cluster> cluster_;
  Server& server_;  // Owned by the cluster, so valid only while the cluster is alive.
  const milliseconds lease_;
  std::optional<Clock::time_point> next_warning_at_;  // Empty while the polls succeed.
};

class RecoveryProbe final : public Scheduler::Task {
 public:
  RecoveryProbe(const std::shared_ptr<Cluster>& cluster, Server& server)
      : cluster_(cluster), server_(server) {}

  std::optional<Scheduler::Times> run(milliseconds /*limit*/) override {
    const auto cluster = cluster_.lock();
    if (!cluster) return std::nullopt;
    CircuitBreaker& breaker = server_.breaker();
    if (!breaker.is_open()) return std::nullopt;

    const auto began = Clock::now();
    if (began >= breaker.next_probe_at()) {
      try {
        const CallerScope scope(CallerKind::probe);
        server_.ping();
        note_successful_probe(server_, began);
      } catch (const Error&) {
        breaker.note_probe(CircuitBreaker::ProbeResult::failed, began, Clock::now());
      }
    }

    // Normally, probe until the server recovers. In two cases, probe only on demand, which means
    // for 5 s after the open circuit breaker last made a caller skip this server.
    //
    // The first is a server that is no longer in use, for example because no MemcachedClient is
    // left. Each running probe holds a reference to the cluster, so overlapping probes could keep
    // it alive forever. The second is a server that refuses requests, because each probe may
    // repeat expensive work such as a TLS handshake.
    const bool is_refusing = breaker.state(Clock::now()) == CircuitBreaker::State::refusing;
    const bool is_in_use =
        cluster->client_object_count > 0 && is_in_server_lists(*cluster, server_);
    if ((is_in_use && !is_refusing) || Clock::now() < keep_probing_until_.load())
      return next_probe_times(server_);

    // Nothing would notice a recovery from now on, so the next caller must try the server itself.
    breaker.close();
    return std::nullopt;
  }

  void note_server_skipped() noexcept {
    keep_probing_until_.store(Clock::now() + std::chrono::seconds(5));
  }

 private:
  std::atomic<Clock::time_point> keep_probing_until_{};
  const std::weak_ptr<Cluster> cluster_;
  Server& server_;  // Owned by the cluster, so valid only while the cluster is alive.
};

/// The background tasks that poll one server. Each is created on first use.
struct PollTasks {
  PerProcess<std::shared_ptr<ServerPoll>> periodic_poll;
  PerProcess<std::shared_ptr<RestartPoll>> restart_poll;
  PerProcess<std::shared_ptr<RecoveryProbe>> recovery_probe;
};

/// Schedules the next regular poll. A server that this client has never reached is polled
/// immediately.
void schedule_poll(const std::shared_ptr<Cluster>& cluster, Server& server, milliseconds lease,
                   milliseconds delay) noexcept {
  try {
    auto& per_process_task = server.state<PollTasks>().periodic_poll;
    const auto* poll = per_process_task.find();
    const bool is_first_contact =
        poll == nullptr && !server.restart_tracker().state().has_seen_metadata();
    if (poll == nullptr)
      poll = &per_process_task.get(std::make_shared<ServerPoll>(cluster, server, lease));
    server.acquire_scheduler().schedule(
        *poll, poll_times_after(is_first_contact ? milliseconds(0) : delay));
  } catch (const std::exception&) {
    // No thread or memory was available. The next acquire retries.
  }
}

}  // namespace

void poll_servers(const std::shared_ptr<Cluster>& cluster, milliseconds lease) noexcept {
  const Membership& membership = cluster->membership();
  for (const Routing* const list : {membership.list, membership.next}) {
    if (list == nullptr) continue;
    for (Server* const server : list->servers())
      schedule_poll(cluster, *server, lease, poll_interval(*cluster, lease));
  }
}

void poll_soon(const std::shared_ptr<Cluster>& cluster, Server& server,
               milliseconds lease) noexcept {
  schedule_poll(cluster, server, lease, shortest_poll_interval);
}

void poll_restarted_server(const std::shared_ptr<Cluster>& cluster, Server& server,
                           Clock::time_point until) noexcept {
  try {
    const auto& poll =
        server.state<PollTasks>().restart_poll.get(std::make_shared<RestartPoll>(cluster, server));
    poll->repeat_until(until);
    // Delay the poll by a random time, so that the clients do not all recreate the metadata at
    // once. Recreating it opens several connections, and only one client needs to do so.
    const milliseconds delay = random_time_below(shortest_poll_interval);
    server.acquire_scheduler().schedule(poll, poll_times_after(delay));
  } catch (const std::exception&) {
    // No thread or memory was available. The next request creates the metadata instead.
  }
}

void ProbingScope::start_probe(Server& server) const noexcept try {
  // Do not probe a server that is in none of the client's lists, because it may be a temporary
  // Server object that is destroyed before the probe runs. Close its breaker instead.
  if (!is_in_server_lists(*cluster_, server)) return server.breaker().close();

  const auto& probe = server.state<PollTasks>().recovery_probe.get(
      std::make_shared<RecoveryProbe>(cluster_, server));
  probe->note_server_skipped();
  server.acquire_scheduler().schedule(probe, next_probe_times(server));
} catch (const std::exception&) {
  // Without a thread or memory for the probe, callers must contact the server themselves.
  server.breaker().close();
}

}  // namespace memcachedlock::detail
