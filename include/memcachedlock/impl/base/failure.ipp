#include "failure.hpp"

#include <fmt/format.h>

namespace memcachedlock::detail {

void raise_no_response(std::chrono::milliseconds limit) {
  throw Failure(Failure::Kind::timeout, fmt::format("no response within {} ms; check the network, "
                                                    "and whether memcached is hung or overloaded",
                                                    limit.count()));
}

std::string key_context(std::string_view key) {
  return key.empty() ? std::string() : fmt::format(" (key \"{}\")", key);
}

SharedFailure SharedFailure::of(const Error& error) {
  SharedFailure failure;
  failure.what = error.what();
  failure.server = error.server();
  const std::string end = key_context(error.key());
  failure.names_key = !end.empty() && failure.what.ends_with(end);
  if (failure.names_key) failure.what.resize(failure.what.size() - end.size());
  if (const auto* differ = dynamic_cast<const ServersDiffer*>(&error)) {
    failure.kind = is_instance_of<ServerReplaced>(error) ? Kind::replaced : Kind::servers_differ;
    failure.ours = differ->ours();
    failure.theirs = differ->theirs();
  } else if (is_instance_of<ServerError>(error)) {
    failure.kind = Kind::misconfigured;
  }
  return failure;
}

std::string SharedFailure::message_for(const std::string& key) const {
  return names_key ? what + key_context(key) : what;
}

void SharedFailure::raise(const std::string& key) const {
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

std::string message_for(const std::string& key, const std::exception& error) {
  const auto* const ours = dynamic_cast<const Error*>(&error);
  return ours != nullptr ? SharedFailure::of(*ours).message_for(key) : error.what();
}

}  // namespace memcachedlock::detail
