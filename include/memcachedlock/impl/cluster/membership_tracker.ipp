#include "membership_tracker.hpp"

#include <fmt/format.h>

#include <cassert>
#include <chrono>
#include <memory>

#include "../base/event_buffer.hpp"
#include "../base/text.hpp"
#include "../net/environment.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/detail/messages/tool_command.hpp"
#include "memcachedlock/error.hpp"
#include "name_watch.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns whether the server's stored list is equivalent to `client_list`. Two single-server lists
/// are equivalent even if they name the server differently, because that one server stores every
/// key either way.
bool matches_list(const Routing* client_list, const StoredServerList& list, const Server& server) {
  if (client_list == nullptr) return false;
  if (client_list->text() == list.text) return true;
  const bool is_only_server =
      client_list->servers().size() == 1 && client_list->servers().front() == &server;
  return is_only_server && list.has_single_server() && !list.self.empty();
}

}  // namespace

MembershipTracker::MembershipTracker(std::string_view servers, const ClientOptions& options)
    : options_(options), routing_cache_(options) {
  servers = strip_setting(servers);  // Quotation marks may enclose both lists.
  const auto separator_position = servers.find('>');
  try {
    configured_list_ = &routing_cache_.routing(servers.substr(0, separator_position));
  } catch (const InvalidServers&) {
    // The text was split at `>` as in `OLD>NEW`, but that character may belong to a password, as in
    // `user:ab>cd@host`. The error for the first part would then reveal `ab`, because the parser
    // recognizes credentials only by the `@`. So if an `@` follows, parse the whole text, which
    // throws an error that hides the password.
    if (servers.find('@', separator_position) != std::string_view::npos)
      (void)parse_servers(servers);
    throw;
  }
  if (separator_position != std::string_view::npos) {
    configured_new_list_ = &routing_cache_.routing(servers.substr(separator_position + 1));
  }
  last_reported_list_.store(configured_list_);
  set_membership({configured_list_, nullptr});
}

void MembershipTracker::update_membership(Server& server, const VersionedMetadata& stored_metadata,
                                          const Key& key) {
  assert(stored_metadata.parsed != nullptr);
  if (stored_metadata.parsed->next) list_change_fencing_floor_.store(stored_metadata.parsed->floor);
  const Membership next = membership_from_metadata(server, stored_metadata, key);
  if (membership() == next) return;
  check_credentials_allow_lists(next, server, key);
  set_membership(next);
}

void MembershipTracker::set_membership(const Membership& next) {
  const Membership& stored_membership = seen_memberships_.find_or_add(
      [&](const Membership& candidate) { return candidate == next; }, next);
  membership_.store(&stored_membership, std::memory_order_release);
  if (next.next != nullptr) last_list_change_.store(&stored_membership);
}

const Routing& MembershipTracker::routing_of(const StoredServerList& list, const Server& server,
                                             const Key& key) {
  if (const Routing* const matching_list = find_matching_list(list, server)) return *matching_list;
  try {
    const Routing& parsed_list = routing_cache_.routing(list.text);
    if (parsed_list.text() == list.text) return parsed_list;
  } catch (const InvalidServers&) {
    // Another application may have written the item. throw_unrecognized_metadata() below reports it
    // as unrecognized.
  }
  throw_unrecognized_metadata(server, list.text, key);
}

bool MembershipTracker::is_old_list_of_last_change(const StoredServerList& list,
                                                   const Server& server,
                                                   const Membership& membership) const {
  const Membership* const last_change = last_list_change_.load();
  return last_change != nullptr && last_change->next == membership.list &&
         matches_list(last_change->list, list, server);
}

void MembershipTracker::report_list_change(const Server& server) {
  const Membership current = membership();
  if (current.next != nullptr || last_reported_list_.load() == current.list) return;
  const Routing* const previous_list = last_reported_list_.exchange(current.list);
  if (previous_list == current.list) return;
  const std::string lists = fmt::format("{} > {}", previous_list->text(), current.list->text());
  notify_observer(options_,
                  {.kind = EventKind::servers_moved, .server = server.name(), .detail = lists});
}

void MembershipTracker::throw_servers_differ(const Server& server, const std::string& theirs,
                                             const std::string& message, const Key& key,
                                             SharedFailure::Kind kind) {
  const Membership& current = membership();
  SharedFailure failure;
  failure.kind = kind;
  failure.what = message;
  failure.server = server.name();
  failure.ours = current.next != nullptr ? current.list->text() + " > " + current.next->text()
                                         : current.list->text();
  failure.theirs = theirs;
  mismatch_cache_.throw_error(failure, key.text());
}

const Routing* MembershipTracker::find_matching_list(const StoredServerList& list,
                                                     const Server& server) const {
  const Membership& current = membership();
  for (const Routing* candidate :
       {current.list, current.next, configured_list_, configured_new_list_}) {
    if (matches_list(candidate, list, server)) return candidate;
  }
  return nullptr;
}

/// Throws ServersDiffer if the list contains this client's name for the server, but the server is
/// known in that list by another name or not at all.
void MembershipTracker::check_server_name_in_list(const Server& server,
                                                  const StoredServerList& list, const Key& key) {
  if (list.self == server.name() || !list_contains_server(list.text, server.name())) return;
  const std::string message =
      list.self.empty() ? fmt::format("{} points to a server that is not in the list \"{}\"",
                                      server.name(), list.text)
                        : fmt::format("{} points to the server that other clients call {}",
                                      server.name(), list.self);
  throw_servers_differ(
      server, list.text,
      message +
          ": a name must point to the same server for all clients; correct the server "
          "list or the DNS entry",
      key);
}

void MembershipTracker::check_server_name(const Server& server, const ServerMetadata& metadata,
                                          const Key& key) {
  check_server_name_in_list(server, metadata.list, key);
  if (metadata.next) check_server_name_in_list(server, *metadata.next, key);
}

Membership MembershipTracker::membership_from_metadata(Server& server,
                                                       const VersionedMetadata& stored_metadata,
                                                       const Key& key) {
  const ServerMetadata& metadata = *stored_metadata.parsed;
  check_server_name(server, metadata, key);
  // Metadata that was modified but kept its id was not recreated after a restart or flush. If it
  // now has an unknown list, a server list change must have written it, so this client can adopt
  // that list.
  const bool was_modified_without_reset =
      server.restart_tracker().state().was_modified_without_reset(metadata.id,
                                                                  stored_metadata.cas.id);
  if (metadata.next)
    return membership_during_change(server, metadata, was_modified_without_reset, key);
  const Membership current = membership();
  if (matches_list(current.list, metadata.list, server)) {
    const bool was_reverted =
        current.next != nullptr && metadata.fencing_epoch > list_change_fencing_floor_.load();
    return was_reverted ? Membership{current.list, nullptr} : current;
  }
  if (matches_list(current.next, metadata.list, server)) return {current.next, nullptr};
  if (was_modified_without_reset) return {&routing_of(metadata.list, server, key), nullptr};
  if (matches_list(configured_new_list_, metadata.list, server))
    return {configured_new_list_, nullptr};
  if (is_placeholder_metadata(metadata)) {
    throw_servers_differ(
        server, metadata.list.text,
        fmt::format("{} points to a new server, which grants no locks while running clients still "
                    "lock at {}, and for 10 s afterward: if the old server has stopped, wait; "
                    "otherwise stop it, or restart its clients",
                    server.name(), metadata.list.text),
        key, SharedFailure::Kind::replaced);
  }
  // Suggest only a read-only command. This client's list is probably the wrong one, and switching
  // to it would lock out all other clients.
  throw_servers_differ(
      server, metadata.list.text,
      fmt::format("this client uses the server list \"{0}\", but {1} is used with \"{2}\", so two "
                  "clients could hold the same lock: configure this client with \"{2}\", for "
                  "example in MEMCACHEDLOCK_SERVERS; {3}. If that list is outdated or wrong, run: "
                  "{4}",
                  current.list->text(), server.name(), metadata.list.text, best_effort_advice(),
                  suggest_command(current.list->text(), options_, "servers show")),
      key);
}

/// Implements membership_from_metadata() for metadata that contains both lists of a server list
/// change.
Membership MembershipTracker::membership_during_change(const Server& server,
                                                       const ServerMetadata& metadata,
                                                       bool was_modified_without_reset,
                                                       const Key& key) {
  const Membership current = membership();
  const Routing* list = find_matching_list(metadata.list, server);
  const Routing* const next = find_matching_list(*metadata.next, server);
  if (list == nullptr && next == nullptr && !was_modified_without_reset) {
    throw_servers_differ(
        server, metadata.lists(),
        fmt::format("this client uses the server list \"{}\", but {} is moving from \"{}\" to "
                    "\"{}\": configure the client with one of these two lists",
                    current.list->text(), server.name(), metadata.list.text, metadata.next->text),
        key);
  }
  // If the old list has only one server, other clients may call that server by another name, so the
  // stored old list may differ from ours as text. If the new list matches ours, this is still the
  // server list change that this client already knows, so keep our spelling of the old list.
  const bool is_known_change_from_single_server =
      next != nullptr && next == current.next && metadata.list.has_single_server();
  if (list == nullptr && is_known_change_from_single_server && current.list->servers().size() == 1)
    list = current.list;
  return {list != nullptr ? list : &routing_of(metadata.list, server, key),
          next != nullptr ? next : &routing_of(*metadata.next, server, key)};
}

/// Without this check, forged metadata could make the client send its password to any server.
void MembershipTracker::check_credentials_allow_lists(const Membership& next, const Server& server,
                                                      const Key& key) {
  if (options_.sasl_user.empty()) return;
  for (const Routing* list : {next.list, next.next}) {
    if (list == nullptr || list == configured_list_ || list == configured_new_list_) continue;
    throw_servers_differ(
        server, list->text(),
        fmt::format("{} is now used with \"{}\", but a client with credentials connects only to "
                    "its configured servers: configure it with the list \"{}>{}\"",
                    server.name(), list->text(), configured_list_->text(), list->text()),
        key);
  }
}

void ListMismatchCache::throw_error(const SharedFailure& failure, const std::string& key) {
  {
    auto new_failure = std::make_shared<const SharedFailure>(failure);
    const MutexLock lock(atfork_mutex);
    failure_.swap(new_failure);
    cached_until_ = Clock::now() + std::chrono::seconds(1);
  }
  failure.throw_error(key);
}

void ListMismatchCache::throw_if_recent(const Server& server, const std::string& key) const {
  std::shared_ptr<const SharedFailure> cached_failure;
  {
    const MutexLock lock(atfork_mutex);
    if (!applies_to(server) || Clock::now() >= cached_until_) return;
    cached_failure = failure_;
  }
  cached_failure->throw_error(key);
}

bool ListMismatchCache::has_mismatch(const Server& server) const {
  const MutexLock lock(atfork_mutex);
  return applies_to(server);
}

bool ListMismatchCache::applies_to(const Server& server) const {
  if (failure_ == nullptr) return false;
  return failure_->kind != SharedFailure::Kind::replaced || failure_->server == server.name();
}

void ListMismatchCache::clear() {
  std::shared_ptr<const SharedFailure> old_failure;
  const MutexLock lock(atfork_mutex);
  failure_.swap(old_failure);
}

}  // namespace memcachedlock::detail
