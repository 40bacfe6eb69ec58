#include "store.hpp"

#include "../base/max_ttl.hpp"

namespace memcachedlock::model {

Store::Store(StartupConfig startup)
    : startup_(startup), time_(startup.time), last_cas_(startup.last_cas) {
  for (const char* const counter : {"cas_badval", "cmd_flush", "cmd_get", "cmd_set", "delete_hits",
                                    "delete_misses", "evictions", "total_connections"}) {
    counters_[counter] = 0;
  }
}

Item* Store::peek(const std::string& key) {
  const auto it = items_.find(key);
  if (it == items_.end()) return nullptr;
  if (it->second.expiry == 0 || it->second.expiry > time_) return &it->second;
  items_.erase(it);
  return nullptr;
}

StoreResult Store::write(Write request) {
  if (is_full_) return StoreResult::not_stored;
  count("cmd_set");
  Item* const item = peek(request.key);
  switch (request.verb) {
    case StorageVerb::set:
      break;
    case StorageVerb::add:
      if (item != nullptr) return StoreResult::not_stored;
      break;
    case StorageVerb::replace:
      if (item == nullptr) return StoreResult::not_stored;
      break;
    case StorageVerb::append:
      if (item == nullptr) return StoreResult::not_stored;
      item->value += request.value;
      item->cas = ++last_cas_;
      return StoreResult::stored;
    case StorageVerb::cas:
      if (item == nullptr) return StoreResult::not_found;
      if (item->cas == request.cas) break;
      count("cas_badval");
      return StoreResult::exists;
  }
  const bool is_relative = request.expiry > 0 && request.expiry <= detail::max_ttl.count();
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
  oldest_setting_ = uptime() + 59;
  items_.clear();
}

void Store::reset_statistics() {
  for (auto& [name, value] : counters_) value = 0;
}

std::int64_t Store::uptime() const {
  constexpr std::int64_t min_reported_uptime = 2;
  return min_reported_uptime + startup_.initial_uptime + time_ - startup_.time;
}

std::map<std::string, std::string> Store::statistics(std::string_view stats_group) const {
  if (stats_group == "settings" && shows_settings_) {
    return {{"evictions", startup_.allows_evictions ? "on" : "off"},
            {"flush_enabled", startup_.reports_flush_enabled ? "yes" : "no"},
            {"oldest", std::to_string(oldest_setting_)}};
  }
  if (!stats_group.empty()) return {};
  std::map<std::string, std::string> stats{{"pid", std::to_string(startup_.pid)},
                                           {"time", std::to_string(time_)},
                                           {"uptime", std::to_string(uptime())},
                                           {"version", std::string(version)}};
  for (const auto& [name, value] : counters_) stats[name] = std::to_string(value);
  return stats;
}

}  // namespace memcachedlock::model
