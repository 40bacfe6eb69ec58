// Splits work into parts: of a limited size, or with something in common.
#pragma once

#include <algorithm>
#include <cstddef>
#include <span>
#include <utility>
#include <vector>

namespace memcachedlock::detail {

/// Calls `f` with a span of the next `most` elements of `all`, until none is left.
template <class Elements, class F>
void for_each_part(Elements& all, std::size_t most, const F& f) {
  for (std::span left(all); !left.empty();) {
    const auto part = left.first(std::min(most, left.size()));
    left = left.subspan(part.size());
    f(part);
  }
}

/// Elements that are grouped by an object, such as their server. The groups are in the order of
/// their first elements. A std::map would order them by address, which differs from run to run.
template <class Object, class Element>
using GroupedBy = std::vector<std::pair<Object*, std::vector<Element>>>;

/// Returns the group of `object`, which is added if there is none.
template <class Object, class Element>
std::vector<Element>& group_of(Object& object, GroupedBy<Object, Element>& groups) {
  for (auto& [its, group] : groups) {
    if (its == &object) return group;
  }
  return groups.emplace_back(&object, std::vector<Element>()).second;
}

}  // namespace memcachedlock::detail
