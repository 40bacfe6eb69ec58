// An append-only list whose elements have stable addresses.
#pragma once

#include <algorithm>
#include <list>
#include <utility>

#include "../platform/atfork_mutex.hpp"

namespace memcachedlock::detail {

/// Elements are neither moved nor removed until the list is destroyed.
///
/// Thread-safe.
template <class T>
class GrowOnlyList {
 public:
  /// Returns the first element that satisfies `matches`, or null.
  template <class Matches>
  [[nodiscard]] T* find(const Matches& matches) const {
    const MutexLock lock(atfork_mutex);
    const auto found = std::find_if(all_.begin(), all_.end(), matches);
    return found != all_.end() ? &*found : nullptr;
  }

  /// Returns the first element that satisfies `matches`. If there is none, adds T(arguments...),
  /// which must satisfy it.
  template <class Matches, class... Arguments>
  T& find_or_add(const Matches& matches, Arguments&&... arguments) {
    if (T* const known = find(matches)) return *known;
    std::list<T> fresh;
    fresh.emplace_back(std::forward<Arguments>(arguments)...);
    const MutexLock lock(atfork_mutex);
    const auto found = std::find_if(all_.begin(), all_.end(), matches);
    if (found != all_.end()) return *found;  // Another thread added the element in the meantime.
    all_.splice(all_.end(), fresh);
    return all_.back();
  }

 private:
  mutable std::list<T> all_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
