// The writes that change the server list from OLD to NEW (PROTOCOL.md, "Rules of server list
// changes").
//
// begin() writes `OLD>NEW` to all servers. From then on, a client locks a key on both of its home
// servers. The coordinator waits until all leases granted under OLD alone have expired. is_begun()
// then checks that no server has lost its metadata in the meantime, and finish() writes NEW to all
// servers.
//
// A key that changes its home server gets its fencing tokens from a different server. To keep the
// tokens increasing, begin() chooses a *floor* above the fencing epochs of all servers, and the new
// home server's tokens start from there.
//
// Each write is a `cas` or an `add`. If the metadata has changed or disappeared, the step returns
// false, and the coordinator examines the servers again (move_state.ipp). A failed request throws
// and ends the run. It is safe to stop after any write.
#include "move_steps.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cassert>
#include <optional>
#include <utility>

#include "../base/parallel.hpp"
#include "../cluster/bootstrap.hpp"
#include "../cluster/membership_tracker.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

milliseconds longest_lease_of(const std::vector<ServerView*>& views) {
  milliseconds longest{1};
  for (const ServerView* view : views) {
    if (view->metadata() != nullptr) longest = std::max(longest, view->metadata()->max_lease);
  }
  return longest;
}

/// Returns ServerMetadata::floor if a change is in progress on the server, and 0 otherwise.
std::uint64_t floor_of(const ServerView* view) {
  return view->metadata() != nullptr && view->metadata()->next ? view->metadata()->floor : 0;
}

}  // namespace

void throw_if_stopped(const std::stop_token& stop) {
  if (stop.stop_requested()) {
    throw Cancelled("the server list change was interrupted; run it again to resume");
  }
}

MoveSteps::MoveSteps(ClusterView& cluster_view, const MoveState& state, const Routing& to,
                     std::stop_token stop)
    : cluster_view_(cluster_view),
      from_(state.from),
      to_(to),
      stop_(std::move(stop)),
      floor_(state.highest_fencing_epoch),
      longest_lease_(state.longest_lease) {}

bool MoveSteps::begin() {
  assert(from_ != nullptr);
  const std::vector<ServerView*> views = in_write_order(from_);
  longest_lease_ = longest_lease_of(views);
  floor_ = floor_above(views);

  // If an earlier coordinator has reached all servers, keep its floor, because a new floor would
  // restart its wait if it is still running. A new floor is needed only to remove the restart guard
  // of an added server.
  const std::uint64_t existing_floor = floor_of(views.front());
  const bool has_begun = existing_floor != 0 && std::ranges::all_of(views, [&](const auto* view) {
                           return floor_of(view) == existing_floor;
                         });
  if (has_begun && !has_needless_guard(views)) {
    floor_ = existing_floor;
  } else {
    // Raise the fencing epochs before writing the lists. Recreated metadata gets the highest epoch
    // plus 2, which is then above the floor even if no server stores the floor yet.
    if (!raise_fencing_epochs(views, floor_ - 1) || !write_both_lists(views)) return false;
    if (has_needless_guard(views)) return false;  // The next round removes the guard.
  }

  for (const ServerView* view : views) ids_after_begin_[view->server] = view->metadata()->id;
  longest_lease_ = longest_lease_of(views);
  share_highest_fencing_epoch(views);
  return true;
}

/// A server that lost its metadata during the wait may have been given the old list again, and
/// granted a lease that is still running. Storing both lists is therefore not enough: the metadata
/// id must also be unchanged.
bool MoveSteps::is_begun() {
  assert(!ids_after_begin_.empty());
  read_in_parallel(cluster_view_.all());
  for (const ServerView& view : cluster_view_.all()) {
    const auto known = ids_after_begin_.find(view.server);
    if (known == ids_after_begin_.end()) continue;
    if (!view.error.empty()) throw Unavailable(view.error, {}, view.server->name());
    if (!has_both_lists(view) || view.metadata()->id != known->second) return false;
  }
  return true;
}

/// Removed servers also get the new list, so that they reject clients that still use the old one.
/// If this coordinator skipped begin(), `floor_` is the highest fencing epoch or floor on any
/// server, so it is at least the earlier coordinator's floor.
bool MoveSteps::finish() {
  const auto has_new_list = [&](const ServerView& view) {
    return view.has_only(to_) && view.metadata()->confirmed;
  };
  const std::vector<ServerView*> views = in_write_order(from_);
  for (ServerView* view : views) {
    throw_if_stopped(stop_);
    if (has_new_list(*view)) continue;
    write_new_list(*view, floor_);
    if (!has_new_list(*view)) return false;
  }
  share_highest_fencing_epoch(views);
  return true;
}

bool MoveSteps::revert() {
  const std::vector<ServerView*> views = in_write_order(&to_);
  for (ServerView* view : views) {
    throw_if_stopped(stop_);
    const bool is_unused = view->metadata() == nullptr && !has_server(to_, *view->server);
    if (view->has_only(to_) || is_unused) continue;

    // This server stores only the other list, so locks may be held under that list. Either another
    // coordinator has reached its last step, or a client is restoring the metadata. The next round
    // determines which.
    if (view->metadata() != nullptr && !view->metadata()->next) return false;
    // Use a fencing epoch above all tokens that were issued during the change.
    write_new_list(*view, std::min(floor_ + 1, ServerMetadata::max_fencing_epoch));
    if (!view->has_only(to_)) return false;
  }
  share_highest_fencing_epoch(views);
  return true;
}

/// Returns the servers to write to, without duplicates, sorted by name with those of the list `old`
/// first. This fixed order ensures that one of two concurrent changes is rejected before it writes
/// anything, even if one of them is a revert.
std::vector<ServerView*> MoveSteps::in_write_order(const Routing* old) const {
  const auto is_in = [](const Routing* list, const ServerView& view) {
    return list != nullptr && has_server(*list, *view.server);
  };
  std::vector<ServerView*> views;
  for (ServerView& view : cluster_view_.all()) {
    if (!view.gone && (is_in(&to_, view) || is_in(from_, view))) views.push_back(&view);
  }

  std::sort(views.begin(), views.end(), [&](const ServerView* view, const ServerView* other) {
    const bool is_old = is_in(old, *view);
    if (is_old != is_in(old, *other)) return is_old;
    return view->server->name() < other->server->name();
  });

  // A server may be in the lists under several names.
  std::vector<ServerView*> result;
  for (ServerView* view : views) {
    const bool is_known = std::ranges::any_of(
        result, [&](const ServerView* other) { return is_same_server(*view, *other); });
    if (!is_known) result.push_back(view);
  }
  return result;
}

/// Returns a fencing epoch higher than that of any token issued so far.
std::uint64_t MoveSteps::floor_above(const std::vector<ServerView*>& views) const {
  std::uint64_t highest = 0;
  for (const ServerView* view : views) {
    if (view->metadata() != nullptr)
      highest = std::max({highest, view->metadata()->fencing_epoch, view->metadata()->floor});
  }

  // The fencing epoch of a server that is gone, or was restarted or flushed, cannot be read. It
  // cannot have exceeded that server's clock, so use the current time plus a margin as an upper
  // bound.
  constexpr std::chrono::seconds max_clock_skew{10};
  constexpr std::chrono::seconds clock_resolution{1};
  const bool any_gone = std::ranges::any_of(cluster_view_.all(), &ServerView::gone);
  for (const ServerView* view : views) {
    const bool is_lost = view->metadata() == nullptr && has_server(*from_, *view->server);
    if (!any_gone && !is_lost) continue;
    const auto read = [&](Connection& connection) {
      return view->server->clock_reader().read(connection);
    };
    const auto time = view->server->execute({}, read).time +
                      (is_lost ? clock_resolution : max_clock_skew).count();
    highest = std::max(highest, ClockReading{.time = time}.incarnation());
  }
  return std::min(highest, ServerMetadata::max_fencing_epoch - 1) + 1;
}

/// Raises the fencing epoch on all servers, because a client that recreates lost metadata derives
/// its epoch from the other servers. Returns false if another client wrote concurrently.
bool MoveSteps::raise_fencing_epochs(const std::vector<ServerView*>& views,
                                     std::uint64_t fencing_epoch) const {
  for (ServerView* view : views) {
    if (view->metadata() == nullptr || view->metadata()->fencing_epoch >= fencing_epoch) continue;
    throw_if_stopped(stop_);
    ServerMetadata metadata = *view->metadata();
    metadata.fencing_epoch = fencing_epoch;
    view->write([&](const ClockReading&, std::int64_t) { return std::optional(metadata); });
    if (view->metadata() == nullptr || *view->metadata() != metadata) return false;
  }
  return true;
}

/// Copies the highest fencing epoch to all servers if it is above the floor, as it is after this
/// coordinator has recreated a server's metadata. The other servers must remember that epoch,
/// because the metadata may be lost again.
void MoveSteps::share_highest_fencing_epoch(const std::vector<ServerView*>& views) const {
  std::uint64_t highest = 0;
  for (const ServerView* view : views) {
    if (view->metadata() != nullptr) highest = std::max(highest, view->metadata()->fencing_epoch);
  }

  // A round fails only if another client wrote concurrently.
  constexpr int max_rounds = 16;
  for (int round = 0; highest > floor_ && round < max_rounds; ++round) {
    if (raise_fencing_epochs(views, highest)) return;
  }
}

/// Writes both lists to all servers. False if another client has written meanwhile, or if two
/// addresses turn out to be one server.
bool MoveSteps::write_both_lists(const std::vector<ServerView*>& views) const {
  const bool has_begun = std::any_of(views.begin(), views.end(),
                                     [](const ServerView* view) { return floor_of(view) != 0; });
  for (auto position = views.begin(); position != views.end(); ++position) {
    ServerView& view = **position;
    throw_if_stopped(stop_);

    const bool is_added = !has_server(*from_, *view.server);
    // A server that has never been used has no earlier leases, unless the change has already begun.
    const bool is_new = is_added && view.metadata() == nullptr && !has_begun;
    // An added server may have lost leases before its metadata was created, but those locks are
    // also held on the old servers. The leases expire before the change completes, because the new
    // floor restarts the wait of every coordinator.
    const bool needs_no_guard = is_new || (is_added && view.metadata() != nullptr);

    view.write([&](const ClockReading& reading, std::int64_t created_at) {
      ServerMetadata metadata = metadata_of(view, reading, created_at);
      if (is_new) metadata.fencing_epoch = floor_;
      // Zero opens the restart guard for clients that have seen no earlier cache generation.
      if (needs_no_guard) metadata.created_at = 0;
      metadata.confirmed = true;
      metadata.list = cluster_view_.with_self(*from_, view);
      metadata.next = cluster_view_.with_self(to_, view);
      metadata.floor = floor_;
      return std::optional(metadata);
    });
    if (!has_both_lists(view)) return false;

    // Two names for the same server can be detected only once it has metadata. The `self` marks
    // must then be rewritten in another round.
    if (std::any_of(views.begin(), position,
                    [&](const ServerView* other) { return is_same_server(*other, view); })) {
      return false;
    }
  }
  return true;
}

/// Returns whether an added server has a restart guard. That happens if a client created the
/// server's metadata before the coordinator did, for example after a restart.
bool MoveSteps::has_needless_guard(const std::vector<ServerView*>& views) const {
  return std::any_of(views.begin(), views.end(), [&](const ServerView* view) {
    return !has_server(*from_, *view->server) && view->metadata()->created_at != 0;
  });
}

/// Returns whether the server stores both lists and the floor of this change.
bool MoveSteps::has_both_lists(const ServerView& view) const {
  const ServerMetadata* const metadata = view.metadata();
  return metadata != nullptr && metadata->next && metadata->floor == floor_ &&
         metadata->next->text == to_.text() && metadata->list.text == from_->text();
}

/// Writes the new list alone, with a fencing epoch of at least `min_fencing_epoch`.
void MoveSteps::write_new_list(ServerView& view, std::uint64_t min_fencing_epoch) const {
  view.write([&](const ClockReading& reading, std::int64_t created_at) {
    ServerMetadata metadata = metadata_of(view, reading, created_at);
    metadata.fencing_epoch = std::max({metadata.fencing_epoch, metadata.floor, min_fencing_epoch});
    metadata.confirmed = true;
    metadata.list = cluster_view_.with_self(to_, view);
    metadata.next.reset();
    metadata.floor = 0;
    return std::optional(metadata);
  });
}

/// Returns the metadata that was read, or new metadata if the server has none.
ServerMetadata MoveSteps::metadata_of(const ServerView& view, const ClockReading& reading,
                                      std::int64_t created_at) const {
  if (view.metadata() != nullptr) return *view.metadata();
  return view.server->restart_tracker().make_metadata(longest_lease_, reading, created_at, floor_);
}

void write_initial_list(ClusterView& cluster_view, const Routing& to,
                        const ClientOptions& options) {
  // Overwrite unconfirmed lists too, even on servers outside `to`, because a client may be about to
  // confirm a different initial list there.
  for (ServerView& view : cluster_view.all()) {
    const auto is_unconfirmed = [&] {
      return view.metadata() != nullptr && !view.metadata()->confirmed;
    };
    if (!is_unconfirmed() || view.metadata()->list.text == to.text()) continue;

    ServerMetadata metadata = *view.metadata();
    metadata.list = cluster_view.with_self(to, view);
    view.write([&](const ClockReading&, std::int64_t) { return std::optional(metadata); });
    if (!is_unconfirmed() || view.metadata()->list.text != to.text()) {
      throw Unavailable(
          fmt::format("the server list of {} was changed concurrently; run the move again",
                      view.server->name()),
          {}, view.server->name());
    }
  }

  // The rest is an ordinary bootstrap. It returns silently if another client interferes, so verify
  // the result.
  MembershipTracker fresh(to.text(), options);
  bootstrap_metadata(fresh, *fresh.configured().servers().front(), placeholder_key(),
                     milliseconds(1));
  in_parallel_or_throw(fresh.configured().servers(), [&](Server* server) {
    const auto versioned = read_metadata(*server, {}).metadata;
    if (!is_confirmed(versioned) || versioned->parsed->list.text != to.text()) {
      throw Unavailable(
          fmt::format("the server list of {} was changed concurrently", server->name()), {},
          server->name());
    }
  });
}

}  // namespace memcachedlock::detail
