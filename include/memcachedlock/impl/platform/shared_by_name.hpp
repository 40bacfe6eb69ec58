// A process-wide registry of named objects, each of which lives as long as some client uses it.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "mutex.hpp"
#include "process.hpp"

namespace memcachedlock::detail {

/// Returns this process's T for `name`, creating it if none exists. Thread-safe.
template <class T>
std::shared_ptr<T> shared_by_name(const std::string& name) {
  struct Registry {
    Mutex mutex;
    std::map<std::string, std::weak_ptr<T>> by_name MCL_GUARDED_BY(mutex);
  };
  static constinit PerProcessForever<Registry> per_process;
  Registry& registry = per_process.get();
  const MutexLock lock(registry.mutex);
  if (auto existing_object = registry.by_name[name].lock()) return existing_object;
  std::erase_if(registry.by_name, [](const auto& entry) { return entry.second.expired(); });
  auto new_object = std::make_shared<T>();
  registry.by_name[name] = new_object;
  return new_object;
}

}  // namespace memcachedlock::detail
