#include "failure.hpp"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "memcachedlock/detail/messages/wording.hpp"
#include "text.hpp"

namespace memcachedlock::detail {

void throw_no_response(std::chrono::milliseconds limit) {
  throw Failure(Failure::Kind::timeout, fmt::format("no response within {} ms; check the network, "
                                                    "and whether memcached is hung or overloaded",
                                                    limit.count()));
}

std::string key_suffix_for_message(std::string_view key) {
  return key.empty() ? std::string() : fmt::format(" (key \"{}\")", key);
}

std::string scope_suffix(std::string_view scope) {
  return scope.empty() ? std::string() : fmt::format(" (scope \"{}\")", excerpt(scope));
}

void add_scope_to_server_failure(Error& error, std::string_view scope) {
  if (!is_instance_of<Unavailable>(error) && !is_instance_of<ServerError>(error)) return;
  // Different server lists affect all scopes, and their message ends with a command to run.
  if (is_instance_of<ServersDiffer>(error)) return;
  // Assigning to the base class replaces only the message, so the exception keeps its type.
  static_cast<std::runtime_error&>(error) = std::runtime_error(error.what() + scope_suffix(scope));
}

SharedFailure SharedFailure::of(const Error& error) {
  SharedFailure failure;
  failure.what = without_library_prefix(error.what());
  failure.server = error.server();
  const std::string key_suffix = key_suffix_for_message(error.key());
  failure.had_key_suffix = !key_suffix.empty() && failure.what.ends_with(key_suffix);
  if (failure.had_key_suffix) failure.what.resize(failure.what.size() - key_suffix.size());
  if (const auto* list_mismatch = dynamic_cast<const ServersDiffer*>(&error)) {
    failure.kind = is_instance_of<ServerReplaced>(error) ? Kind::replaced : Kind::servers_differ;
    failure.ours = list_mismatch->ours();
    failure.theirs = list_mismatch->theirs();
  } else if (is_instance_of<ServerError>(error)) {
    failure.kind = Kind::misconfigured;
  }
  return failure;
}

std::string SharedFailure::message_for(const std::string& key) const {
  return had_key_suffix ? what + key_suffix_for_message(key) : what;
}

void SharedFailure::throw_error(const std::string& key) const {
  const std::string text = message_for(key);
  switch (kind) {
    case Kind::servers_differ:
      throw ServersDiffer(text, ours, theirs, key, server);
    case Kind::replaced:
      throw ServerReplaced(text, ours, theirs, key, server);
    case Kind::misconfigured:
      throw ServerError(text, key, server);
    case Kind::unavailable:
      break;
  }
  throw Unavailable(text, key, server);
}

std::exception_ptr copy_current_error() noexcept try {
  try {
    throw;
  } catch (const Error& error) {
    const Unavailable copy(error.what(), error.key(), error.server());
    if (is_instance_of<NotSent>(error)) throw NotSent(copy);
    if (is_instance_of<NodeUnavailable>(error)) throw NodeUnavailable(copy);
    SharedFailure::of(error).throw_error(error.key());
  }
} catch (const std::exception&) {
  return std::current_exception();
}

SharedFailure lost_quorum(const std::set<std::string>& failed_servers, const Error& cause) {
  SharedFailure failure = SharedFailure::of(cause);
  const char* const why_one_is_enough =
      failed_servers.size() == 1 ? " and no other server can replace it" : "";
  failure.what = fmt::format("a majority lock has no quorum, because {} failed{}: {}",
                             fmt::join(failed_servers, " and "), why_one_is_enough, failure.what);
  return failure;
}

std::string message_for(const std::string& key, const std::exception& error) {
  const auto* const library_error = dynamic_cast<const Error*>(&error);
  if (library_error == nullptr) return error.what();
  return std::string(library_prefix) + SharedFailure::of(*library_error).message_for(key);
}

}  // namespace memcachedlock::detail
