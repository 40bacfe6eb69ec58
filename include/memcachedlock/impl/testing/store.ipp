#include "store.hpp"

namespace memcachedlock::model {

Store::Store(StartupConfig startup)
    : startup_(startup), time_(startup.time), last_cas_(startup.last_cas) {
  for (const char* const counter : {"cas_badval", "cmd_flush", "cmd_get", "cmd_set", "delete_hits",
                                    "delete_misses", "evictions", "total_connections"}) {
    counters_[counter] = 0;
  }
}

Item* Store::peek(const std::string& key) {
  const auto found = items_.find(key);
  if (found == items_.end()) return nullptr;
  if (found->second.expiry == 0 || found->second.expiry > time_) return &found->second;
  items_.erase(found);
  return nullptr;
}

StoreResult Store::write(Write request) {
  count("cmd_set");
  Item* const item = peek(request.key);
  switch (request.verb) {
    case Verb::set:
      break;
    case Verb::add:
      if (item != nullptr) return StoreResult::not_stored;
      break;
    case Verb::replace:
      if (item == nullptr) return StoreResult::not_stored;
      break;
    case Verb::append:
      if (item == nullptr) return StoreResult::not_stored;
      item->value += request.value;
      item->cas = ++last_cas_;
      return StoreResult::stored;
    case Verb::cas:
      if (item == nullptr) return StoreResult::not_found;
      if (item->cas == request.cas) break;
      count("cas_badval");
      return StoreResult::exists;
  }
  constexpr std::int64_t thirty_days = 2'592'000;
  const bool is_relative = request.expiry > 0 && request.expiry <= thirty_days;
  items_[request.key] = {std::move(request.value), request.flags,
                         request.expiry + (is_relative ? time_ : 0), ++last_cas_};
  return StoreResult::stored;
}

const Item* Store::get(const std::string& key) {
  count("cmd_get");
  return peek(key);
}

bool Store::remove(const std::string& key) {
  const bool existed = peek(key) != nullptr;
  count(existed ? "delete_hits" : "delete_misses");
  items_.erase(key);
  return existed;
}

void Store::flush() {
  count("cmd_flush");
  last_flush_time_ = uptime() + 59;
  items_.clear();
}

void Store::reset_statistics() {
  for (auto& [name, value] : counters_) value = 0;
}

std::int64_t Store::uptime() const {
  constexpr std::int64_t initial_uptime = 2;
  return initial_uptime + startup_.age + time_ - startup_.time;
}

std::map<std::string, std::string> Store::statistics(std::string_view stats_group) const {
  if (stats_group == "settings" && shows_settings_)
    return {{"oldest", std::to_string(last_flush_time_)}};
  if (!stats_group.empty()) return {};
  std::map<std::string, std::string> stats{{"pid", std::to_string(startup_.pid)},
                                           {"time", std::to_string(time_)},
                                           {"uptime", std::to_string(uptime())},
                                           {"version", std::string(version)}};
  for (const auto& [name, value] : counters_) stats[name] = std::to_string(value);
  return stats;
}

}  // namespace memcachedlock::model
