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

std::string env_var_or_empty(const char* name) {
  const char* const value = std::getenv(name);
  return value != nullptr ? value : "";
}

}  // namespace

std::string own_holder_id() {
  constexpr std::size_t id_length = 12;
  return own_token_prefix().substr(0, id_length);
}

void export_lock_to_environment(const std::string& tokens, const std::string& holder_id,
                                bool is_majority) {
  const auto first_token_end = tokens.find(' ');
  if (is_majority) {
    unsetenv("MEMCACHEDLOCK_TOKEN");
  } else {
    setenv("MEMCACHEDLOCK_TOKEN", tokens.substr(0, first_token_end).c_str(), 1);
  }
  if (first_token_end != std::string::npos) {
    setenv("MEMCACHEDLOCK_TOKENS", tokens.c_str(), 1);
  } else {
    unsetenv("MEMCACHEDLOCK_TOKENS");  // an enclosing run may have set it
  }
  const std::string enclosing_holder_ids = env_var_or_empty(holders_variable);
  setenv(holders_variable,
         fmt::format("{}{}{}", enclosing_holder_ids, enclosing_holder_ids.empty() ? "" : " ",
                     holder_id)
             .c_str(),
         1);
}

bool is_nested() { return !env_var_or_empty(holders_variable).empty(); }

bool was_started_under_holder(pid_t process, const std::string& holder_id) {
  return read_environment_variable(process, holders_variable).find(holder_id) != std::string::npos;
}

pid_t find_blocking_outer_run(const LockStatus& lock) {
  std::istringstream enclosing_holder_ids(env_var_or_empty(holders_variable));
  std::vector<std::string> names;
  for (std::string name; enclosing_holder_ids >> name;) names.push_back(name);
  const auto is_enclosing_run = [&](const Participant& holder) {
    return std::any_of(names.begin(), names.end(),
                       [&](const std::string& name) { return holder.token.starts_with(name); });
  };
  const auto found = std::find_if(lock.holders.begin(), lock.holders.end(), is_enclosing_run);
  if (found == lock.holders.end()) return 0;
  // In a semaphore, a holder that is not an enclosing run can release its slot, so waiting does not
  // deadlock.
  const bool unrelated_holder_may_release =
      lock.slots > 1 && !std::ranges::all_of(lock.holders, is_enclosing_run);
  return unrelated_holder_may_release ? 0 : found->pid;
}

}  // namespace memcachedlock::cli
