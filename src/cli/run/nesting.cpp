#include "cli/run/nesting.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cstdlib>
#include <sstream>
#include <vector>

#include "cli/run/processes.hpp"

namespace memcachedlock::cli {

namespace {

constexpr const char* holders_variable = "MEMCACHEDLOCK_HOLDERS";

std::string variable(const char* name) {
  const char* const value = std::getenv(name);
  return value != nullptr ? value : "";
}

}  // namespace

std::string holder_name() {
  constexpr std::size_t digits = 12;
  return own_token_prefix().substr(0, digits);
}

void export_lock(const std::string& tokens, const std::string& holder, bool is_majority) {
  const auto first = tokens.find(' ');
  if (is_majority) {
    unsetenv("MEMCACHEDLOCK_TOKEN");
  } else {
    setenv("MEMCACHEDLOCK_TOKEN", tokens.substr(0, first).c_str(), 1);
  }
  if (first != std::string::npos) {
    setenv("MEMCACHEDLOCK_TOKENS", tokens.c_str(), 1);
  } else {
    unsetenv("MEMCACHEDLOCK_TOKENS");  // an enclosing run may have set it
  }
  const std::string outer = variable(holders_variable);
  setenv(holders_variable, fmt::format("{}{}{}", outer, outer.empty() ? "" : " ", holder).c_str(),
         1);
}

bool is_nested() { return !variable(holders_variable).empty(); }

bool runs_under(pid_t process, const std::string& holder) {
  return read_environment_variable(process, holders_variable).find(holder) != std::string::npos;
}

pid_t find_blocking_outer_run(const LockStatus& lock) {
  std::istringstream outer(variable(holders_variable));
  std::vector<std::string> names;
  for (std::string name; outer >> name;) names.push_back(name);
  const auto is_outer = [&](const Participant& holder) {
    return std::any_of(names.begin(), names.end(),
                       [&](const std::string& name) { return holder.token.starts_with(name); });
  };
  const auto found = std::find_if(lock.holders.begin(), lock.holders.end(), is_outer);
  if (found == lock.holders.end()) return 0;
  // In a semaphore, a holder that is not an enclosing run can release its slot, so waiting does not
  // deadlock.
  const bool others_may_leave = lock.slots > 1 && !std::ranges::all_of(lock.holders, is_outer);
  return others_may_leave ? 0 : found->pid;
}

}  // namespace memcachedlock::cli
