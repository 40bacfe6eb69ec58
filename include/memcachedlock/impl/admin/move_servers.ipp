// Coordinates a server list change. move_state.ipp chooses each step, move_steps.ipp performs its
// writes, and this file waits between the steps. An interrupted change resumes only when an
// operator runs it again.
#include "memcachedlock/move_servers.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "../cluster/cluster.hpp"
#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "cluster_view.hpp"
#include "memcachedlock/detail/interruptible_sleep.hpp"
#include "memcachedlock/error.hpp"
#include "move_state.hpp"
#include "move_steps.hpp"

namespace memcachedlock {

namespace {

using detail::Clock;
using detail::MoveState;
using detail::Routing;
using std::chrono::milliseconds;

/// A server list change, run in rounds. Each round starts from the servers' current metadata, so it
/// can resume an interrupted change and redo writes that a server lost in a restart or flush.
class MoveCoordinator {
 public:
  MoveCoordinator(detail::MembershipTracker& membership_tracker, std::string_view new_list,
                  const MoveOptions& options)
      : membership_tracker_(membership_tracker),
        options_(options),
        new_list_(membership_tracker.routing_cache().routing(new_list)) {}

  Moved run() {
    if (options_.wait && options_.wait->count() < 0) {
      throw InvalidOption("MoveOptions::wait must not be negative");
    }
    // Bound the retries, because a server could be restarted or flushed in every round.
    constexpr int max_rounds = 100;
    for (int round = 0; round < max_rounds; ++round) {
      if (const auto moved = run_round()) return *moved;
    }
    throw ServerError("the servers keep restarting, so the server list was not changed");
  }

 private:
  /// Reads all servers and runs the remaining steps. Returns nothing if another round is needed,
  /// because the metadata may have changed since it was read.
  std::optional<Moved> run_round() {
    detail::throw_if_stopped(options_.stop);
    detail::ClusterView cluster_view(
        membership_tracker_, {&membership_tracker_.configured_list(), &new_list_}, options_.gone);
    const MoveState state =
        detail::determine_move_state(membership_tracker_, cluster_view, new_list_, options_.gone);
    detail::MoveSteps steps(cluster_view, state, new_list_, options_.stop);
    const milliseconds restart_window = membership_tracker_.options().restart_window;
    old_list_ = state.old_list;
    switch (state.next) {
      case MoveState::Step::nothing:
        return Moved::already;
      case MoveState::Step::initial_list:
        // All servers may have been restarted or flushed while earlier leases are still running, so
        // wait for those leases to expire first.
        if (!std::exchange(has_waited_for_initial_list_, true)) {
          wait_for(options_.wait.value_or(restart_window));
          return {};
        }
        report_progress(MoveProgress::Step::begin);
        write_initial_list(cluster_view, new_list_, membership_tracker_.options());
        return Moved::moved;
      case MoveState::Step::revert:
        // Before it was restarted or flushed, a server may have been the only one to complete the
        // change that is being reverted. It may then have granted locks under that change's new
        // list alone, so wait for their leases to expire first.
        if (state.was_restarted_or_flushed && !std::exchange(has_waited_to_revert_, true)) {
          wait_for(options_.wait.value_or(std::max(state.longest_lease, restart_window)));
          return {};
        }
        report_progress(MoveProgress::Step::begin);
        if (!steps.revert()) return {};
        return Moved::moved;
      case MoveState::Step::begin:
        report_progress(MoveProgress::Step::begin);
        if (!steps.begin()) return {};
        if (options_.part == MoveOptions::Part::begin) return Moved::begun;
        wait_for(options_.wait.value_or(steps.longest_lease()));
        if (!steps.are_both_lists_intact()) return {};
        break;
      case MoveState::Step::finish:
        if (options_.part == MoveOptions::Part::begin) return Moved::begun;
        break;
    }
    report_progress(MoveProgress::Step::finish);
    if (!steps.finish()) return {};
    return Moved::moved;
  }

  void report_progress(MoveProgress::Step step, milliseconds remaining = milliseconds(0)) const {
    if (!options_.progress) return;
    options_.progress({step, remaining, old_list_ != nullptr ? old_list_->text() : std::string(),
                       new_list_.text()});
  }

  /// Waits for `duration`, but for at least 2 s. A waiter that is notified that it has been granted
  /// the lock may use the lock for that long without contacting the server, and thus without
  /// learning of the new list.
  void wait_for(milliseconds duration) const {
    constexpr milliseconds min_wait{2'000};
    duration = std::max(duration, min_wait);
    // Add 1% to allow for clock drift.
    const auto deadline = Clock::now() + duration + duration / 100;
    for (auto now = Clock::now(); now < deadline; now = Clock::now()) {
      detail::throw_if_stopped(options_.stop);
      report_progress(MoveProgress::Step::wait, std::chrono::ceil<milliseconds>(deadline - now));
      detail::interruptible_sleep(
          options_.stop, std::min<Clock::duration>(deadline - Clock::now(), detail::max_sleep));
    }
  }

  detail::MembershipTracker& membership_tracker_;
  const MoveOptions& options_;
  const Routing& new_list_;
  const Routing* old_list_ = nullptr;
  bool has_waited_for_initial_list_ = false;
  bool has_waited_to_revert_ = false;
};

}  // namespace

Moved move_servers(const MemcachedClient& client, std::string_view to, const MoveOptions& options) {
  if (client.options().best_effort) {
    throw InvalidOption(
        "best-effort mode does not support a coordinated server list change, because its clients "
        "do not follow one; change the list in the configuration of the clients or the proxy");
  }
  return MoveCoordinator(detail::Cluster::of(client).membership_tracker(), to, options).run();
}

std::vector<ServerState> show_servers(const MemcachedClient& client) {
  detail::MembershipTracker& membership_tracker = detail::Cluster::of(client).membership_tracker();
  const detail::ClusterView cluster_view(membership_tracker,
                                         {&membership_tracker.configured_list()});
  std::vector<ServerState> result;
  for (const detail::ServerView& view : cluster_view.server_views()) {
    ServerState& state = result.emplace_back(view.error);
    state.server = view.server->name();
    const detail::ServerMetadata* const metadata = view.metadata();
    if (metadata == nullptr) continue;
    state.list = metadata->list.text;
    if (metadata->next) state.next = metadata->next->text;
    state.in_use =
        !metadata->list.self.empty() || (metadata->next && !metadata->next->self.empty());
    state.confirmed = metadata->confirmed;
    state.id = fmt::format("{:016x}", metadata->id);
    state.epoch = metadata->fencing_epoch;
    state.longest_lease = metadata->max_lease;
  }
  std::ranges::sort(result, {}, &ServerState::server);
  return result;
}

}  // namespace memcachedlock
