// The writes of a move from the list OLD to NEW (PROTOCOL.md, "Rules of a move").
//
// begin() gives all servers `OLD>NEW`. From then on a client holds a key at both of its homes. The
// mover then waits until no lease by OLD alone is left. is_begun() checks that no server has
// forgotten the move meanwhile, and finish() gives all servers NEW.
//
// A key that changes its home gets its fencing tokens from another server. So that they still rise,
// begin() chooses a *floor* above the numbers of all servers, which tokens of the new home start
// from.
//
// Each write is a `cas` or an `add`. If an item has changed or is gone, the step returns false, and
// the mover examines the servers again (move_state.ipp). A failed request throws, which ends the
// mover. It may stop after any write.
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

milliseconds longest_lease_of(const std::vector<ServerView*>& all) {
  milliseconds longest{1};
  for (const ServerView* one : all) {
    if (one->metadata() != nullptr) longest = std::max(longest, one->metadata()->max_lease);
  }
  return longest;
}

/// Returns ServerMetadata::floor if a move has begun there, otherwise 0.
std::uint64_t floor_of(const ServerView* one) {
  return one->metadata() != nullptr && one->metadata()->next ? one->metadata()->floor : 0;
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
  const std::vector<ServerView*> all = in_order(from_);
  longest_lease_ = longest_lease_of(all);
  floor_ = floor_above(all);

  // If an earlier mover has reached all servers, its floor stays. A new one would make that mover
  // wait again, if it still runs. That is needed only to remove the guard of an added server.
  const std::uint64_t begun = floor_of(all.front());
  const bool has_begun = begun != 0 && std::ranges::all_of(all, [&](const auto* one) {
                           return floor_of(one) == begun;
                         });
  if (has_begun && !has_needless_guard(all)) {
    floor_ = begun;
  } else {
    // The numbers come first. An item that is made anew gets the highest number plus 2, and so is
    // above the floor even if no server has that yet.
    if (!raise_fencing_epochs(all, floor_ - 1) || !write_both(all)) return false;
    if (has_needless_guard(all)) return false;  // the next round removes it
  }

  for (const ServerView* one : all) begun_[one->server] = one->metadata()->id;
  longest_lease_ = longest_lease_of(all);
  share_highest_fencing_epoch(all);
  return true;
}

/// A server that has lost its item during the wait may have got the old list again, and granted a
/// lease that still runs. So even an item with both lists must have kept its id.
bool MoveSteps::is_begun() {
  assert(!begun_.empty());
  read_in_parallel(cluster_view_.all());
  for (const ServerView& one : cluster_view_.all()) {
    const auto known = begun_.find(one.server);
    if (known == begun_.end()) continue;
    if (!one.error.empty()) throw Unavailable(one.error, {}, one.server->name());
    if (!has_both(one) || one.metadata()->id != known->second) return false;
  }
  return true;
}

/// Servers that the move removes also get the new list, so that they refuse clients of the old one.
/// If this mover has skipped begin(), `floor_` is the highest number or floor of any server, which
/// covers the floor of the earlier mover.
bool MoveSteps::finish() {
  const auto is_there = [&](const ServerView& one) {
    return one.has_only(to_) && one.metadata()->confirmed;
  };
  const std::vector<ServerView*> all = in_order(from_);
  for (ServerView* one : all) {
    throw_if_stopped(stop_);
    if (is_there(*one)) continue;
    write_new(*one, floor_);
    if (!is_there(*one)) return false;
  }
  share_highest_fencing_epoch(all);
  return true;
}

bool MoveSteps::revert() {
  const std::vector<ServerView*> all = in_order(&to_);
  for (ServerView* one : all) {
    throw_if_stopped(stop_);
    const bool is_unused = one->metadata() == nullptr && !has_server(to_, *one->server);
    if (one->has_only(to_) || is_unused) continue;

    // This server has the other list alone, so keys may be held by that list. Another mover has
    // reached its last step, or a client restores the item. The next round finds out which.
    if (one->metadata() != nullptr && !one->metadata()->next) return false;
    write_new(*one, std::min(floor_ + 1,
                             ServerMetadata::max_fencing_epoch));  // above all tokens of the move
    if (!one->has_only(to_)) return false;
  }
  share_highest_fencing_epoch(all);
  return true;
}

/// Returns the servers to write to, each once: first those of the list `old`, by name. Because of
/// this order, one of two concurrent moves is refused before it has written anything, even if one
/// leads back.
std::vector<ServerView*> MoveSteps::in_order(const Routing* old) const {
  const auto is_in = [](const Routing* list, const ServerView& one) {
    return list != nullptr && has_server(*list, *one.server);
  };
  std::vector<ServerView*> all;
  for (ServerView& one : cluster_view_.all()) {
    if (!one.gone && (is_in(&to_, one) || is_in(from_, one))) all.push_back(&one);
  }

  std::sort(all.begin(), all.end(), [&](const ServerView* one, const ServerView* other) {
    const bool is_old = is_in(old, *one);
    if (is_old != is_in(old, *other)) return is_old;
    return one->server->name() < other->server->name();
  });

  // A server may be in the lists under several names.
  std::vector<ServerView*> result;
  for (ServerView* one : all) {
    const bool is_known = std::ranges::any_of(
        result, [&](const ServerView* other) { return is_same_server(*one, *other); });
    if (!is_known) result.push_back(one);
  }
  return result;
}

/// Returns a number above the epochs of all fencing tokens so far.
std::uint64_t MoveSteps::floor_above(const std::vector<ServerView*>& all) const {
  std::uint64_t highest = 0;
  for (const ServerView* one : all) {
    if (one->metadata() != nullptr)
      highest = std::max({highest, one->metadata()->fencing_epoch, one->metadata()->floor});
  }

  // The number of a server that is gone, or has lost its memory, can't be read. It was no higher
  // than the time of the server's clock.
  constexpr std::chrono::seconds clocks_apart{10};
  constexpr std::chrono::seconds this_second{1};
  const bool any_gone = std::ranges::any_of(cluster_view_.all(), &ServerView::gone);
  for (const ServerView* one : all) {
    const bool is_lost = one->metadata() == nullptr && has_server(*from_, *one->server);
    if (!any_gone && !is_lost) continue;
    const auto read = [&](Connection& connection) {
      return one->server->clock_reader().read(connection);
    };
    const auto time =
        one->server->execute({}, read).time + (is_lost ? this_second : clocks_apart).count();
    highest = std::max(highest, ClockReading{.time = time}.incarnation());
  }
  return std::min(highest, ServerMetadata::max_fencing_epoch - 1) + 1;
}

/// Raises the numbers of all servers, because a client that makes a lost item anew derives its
/// number from the others. False if another client has written meanwhile.
bool MoveSteps::raise_fencing_epochs(const std::vector<ServerView*>& all,
                                     std::uint64_t fencing_epoch) const {
  for (ServerView* one : all) {
    if (one->metadata() == nullptr || one->metadata()->fencing_epoch >= fencing_epoch) continue;
    throw_if_stopped(stop_);
    ServerMetadata metadata = *one->metadata();
    metadata.fencing_epoch = fencing_epoch;
    one->write([&](const ClockReading&, std::int64_t) { return std::optional(metadata); });
    if (one->metadata() == nullptr || *one->metadata() != metadata) return false;
  }
  return true;
}

/// An item that this mover has made anew has a number above the floor. The other servers must
/// remember that number, as the item may be lost again.
void MoveSteps::share_highest_fencing_epoch(const std::vector<ServerView*>& all) const {
  std::uint64_t highest = 0;
  for (const ServerView* one : all) {
    if (one->metadata() != nullptr) highest = std::max(highest, one->metadata()->fencing_epoch);
  }

  constexpr int max_rounds = 16;  // each failed one means that another client has written
  for (int round = 0; highest > floor_ && round < max_rounds; ++round) {
    if (raise_fencing_epochs(all, highest)) return;
  }
}

/// Writes both lists to all servers. False if another client has written meanwhile, or if two
/// addresses turn out to be one server.
bool MoveSteps::write_both(const std::vector<ServerView*>& all) const {
  const bool has_begun =
      std::any_of(all.begin(), all.end(), [](const ServerView* one) { return floor_of(one) != 0; });
  for (auto at = all.begin(); at != all.end(); ++at) {
    ServerView& one = **at;
    throw_if_stopped(stop_);

    const bool is_added = !has_server(*from_, *one.server);
    // At a server that is new in use, no earlier lease can run, unless the move has already begun.
    const bool is_new = is_added && one.metadata() == nullptr && !has_begun;
    // An added server may have lost leases before its item was made. These are held at old servers
    // too. They end before the move does, because the new floor makes all movers wait again.
    const bool needs_no_guard = is_new || (is_added && one.metadata() != nullptr);

    one.write([&](const ClockReading& reading, std::int64_t created_at) {
      ServerMetadata metadata = metadata_of(one, reading, created_at);
      if (is_new) metadata.fencing_epoch = floor_;
      if (needs_no_guard)
        metadata.created_at = 0;  // opens it for clients that knew no earlier epoch
      metadata.confirmed = true;
      metadata.list = cluster_view_.with_self(*from_, one);
      metadata.next = cluster_view_.with_self(to_, one);
      metadata.floor = floor_;
      return std::optional(metadata);
    });
    if (!has_both(one)) return false;

    // Two names of one server show only once it has an item. Its marks must then be written again.
    if (std::any_of(all.begin(), at,
                    [&](const ServerView* other) { return is_same_server(*other, one); })) {
      return false;
    }
  }
  return true;
}

/// Whether a server that the move adds has a restart guard. A client may have made its item before
/// the mover did, as after a restart.
bool MoveSteps::has_needless_guard(const std::vector<ServerView*>& all) const {
  return std::any_of(all.begin(), all.end(), [&](const ServerView* one) {
    return !has_server(*from_, *one->server) && one->metadata()->created_at != 0;
  });
}

/// Whether the server has what begin() gives to all.
bool MoveSteps::has_both(const ServerView& one) const {
  const ServerMetadata* const metadata = one.metadata();
  return metadata != nullptr && metadata->next && metadata->floor == floor_ &&
         metadata->next->text == to_.text() && metadata->list.text == from_->text();
}

/// Writes the new list alone, with a number for fencing tokens that is not below
/// `least_fencing_epoch`.
void MoveSteps::write_new(ServerView& one, std::uint64_t least_fencing_epoch) const {
  one.write([&](const ClockReading& reading, std::int64_t created_at) {
    ServerMetadata metadata = metadata_of(one, reading, created_at);
    metadata.fencing_epoch =
        std::max({metadata.fencing_epoch, metadata.floor, least_fencing_epoch});
    metadata.confirmed = true;
    metadata.list = cluster_view_.with_self(to_, one);
    metadata.next.reset();
    metadata.floor = 0;
    return std::optional(metadata);
  });
}

/// Returns the item that was read, or a new one if the server has none.
ServerMetadata MoveSteps::metadata_of(const ServerView& one, const ClockReading& reading,
                                      std::int64_t created_at) const {
  if (one.metadata() != nullptr) return *one.metadata();
  return one.server->restart_tracker().make_metadata(longest_lease_, reading, created_at, floor_);
}

void write_initial_list(ClusterView& cluster_view, const Routing& to,
                        const ClientOptions& options) {
  // Servers of other lists get it too, because a client may be about to confirm its first list
  // there.
  for (ServerView& one : cluster_view.all()) {
    const auto is_unconfirmed = [&] {
      return one.metadata() != nullptr && !one.metadata()->confirmed;
    };
    if (!is_unconfirmed() || one.metadata()->list.text == to.text()) continue;

    ServerMetadata metadata = *one.metadata();
    metadata.list = cluster_view.with_self(to, one);
    one.write([&](const ClockReading&, std::int64_t) { return std::optional(metadata); });
    if (!is_unconfirmed() || one.metadata()->list.text != to.text()) {
      throw Unavailable(
          fmt::format("the server list of {} was changed concurrently; run the move again",
                      one.server->name()),
          {}, one.server->name());
    }
  }

  // The rest is what a first client does. That returns quietly if another client interferes, so the
  // items are checked.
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
