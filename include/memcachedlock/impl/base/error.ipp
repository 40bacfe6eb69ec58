#include "memcachedlock/error.hpp"

#include <string>
#include <utility>

#include "memcachedlock/detail/messages/wording.hpp"

namespace memcachedlock {

Error::Error(const std::string& what, std::string key, std::string server)
    : std::runtime_error(
          std::string(detail::library_prefix).append(detail::without_library_prefix(what))),
      key_(std::move(key)),
      server_(std::move(server)) {}

Error::Error(const Error& other)
    : std::runtime_error(other),
      key_(other.key_),
      server_(other.server_),
      copied_code_(other.code()) {}

Error& Error::operator=(const Error& other) {
  if (this == &other) return *this;
  std::runtime_error::operator=(other);
  key_ = other.key_;
  server_ = other.server_;
  copied_code_ = other.code();
  return *this;
}

ServersDiffer::ServersDiffer(const std::string& what, std::string ours, std::string theirs,
                             std::string key, std::string server)
    : ServerError(what, std::move(key), std::move(server)),
      ours_(std::move(ours)),
      theirs_(std::move(theirs)) {}

SlotsDiffer::SlotsDiffer(const std::string& what, int ours, int theirs, std::string key,
                         std::string server)
    : Error(what, std::move(key), std::move(server)), ours_(ours), theirs_(theirs) {}

// The destructors are defined out of line so that each type has a single vtable and can be caught
// across shared library boundaries.
Error::~Error() = default;
Unavailable::~Unavailable() = default;
ServerError::~ServerError() = default;
ServersDiffer::~ServersDiffer() = default;
SlotsDiffer::~SlotsDiffer() = default;
WouldDeadlock::~WouldDeadlock() = default;
LeaseLost::~LeaseLost() = default;
FenceRejected::~FenceRejected() = default;
InvalidKey::~InvalidKey() = default;
InvalidServers::~InvalidServers() = default;
InvalidOption::~InvalidOption() = default;
TimedOut::~TimedOut() = default;
Overloaded::~Overloaded() = default;
RestartGuardTimeout::~RestartGuardTimeout() = default;
Cancelled::~Cancelled() = default;

}  // namespace memcachedlock
