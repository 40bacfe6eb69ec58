#include "net/notify_setting.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <cstdlib>
#include <initializer_list>
#include <string>
#include <string_view>

#include "base/standard_error.hpp"
#include "base/text.hpp"
#include "platform/thread_guards.hpp"

namespace memcachedlock::detail {

bool notifications_are_off() {
  const char* const setting = std::getenv("MEMCACHEDLOCK_NOTIFY");  // NOLINT(concurrency-mt-unsafe)
  if (setting == nullptr) return false;
  const std::string value = lower_case(bare(setting));
  const auto is_one_of = [&](std::initializer_list<std::string_view> words) {
    return std::find(words.begin(), words.end(), value) != words.end();
  };
  if (is_one_of({"", "on", "true", "yes", "y", "1", "enabled"})) return false;
  static constinit std::atomic<bool> has_warned{false};
  if (!is_one_of({"off", "false", "no", "n", "0", "disabled"}) && !has_warned.exchange(true)) {
    const NoCancellation meanwhile;
    log_to_standard_error(
        fmt::format("memcachedlock: MEMCACHEDLOCK_NOTIFY is \"{}\", neither on nor off; "
                    "notifications are off\n",
                    excerpt(setting)));
  }
  return true;
}

}  // namespace memcachedlock::detail
