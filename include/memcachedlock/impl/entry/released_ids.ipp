#include "released_ids.hpp"

#include <algorithm>
#include <array>
#include <cstddef>
#include <functional>

#include "../platform/atfork_mutex.hpp"

namespace memcachedlock::detail {

namespace {

/// The ring stores the full id as well as its hash, because a hash collision would otherwise make
/// an acquire remove the entry of a live holder.
struct ReleasedId {
  std::array<char, 56> text;  // fits any id from next_acquisition_id()
  std::size_t size;
};

/// A ring buffer of the most recently released ids. The hashes are in a separate array, which is
/// fast to scan.
struct ReleasedIdRing {
  static constexpr std::size_t size = 2'048;
  std::size_t ids_added_count MCL_GUARDED_BY(atfork_mutex) = 0;
  std::array<std::size_t, size> hashes MCL_GUARDED_BY(atfork_mutex);
  std::array<ReleasedId, size> ids MCL_GUARDED_BY(atfork_mutex);
};
constinit LazyInstance<ReleasedIdRing> released_ids;

}  // namespace

void allocate_released_id_ring() { released_ids.make(); }

void note_released(std::string_view acquisition_id) noexcept {
  ReleasedIdRing* const ring = released_ids.find();
  if (ring == nullptr) return;
  const MutexLock lock(atfork_mutex);
  const std::size_t slot = ring->ids_added_count++ % ReleasedIdRing::size;
  ring->hashes[slot] = std::hash<std::string_view>{}(acquisition_id);
  ReleasedId& released = ring->ids[slot];
  released.size = acquisition_id.copy(released.text.data(), released.text.size());
}

bool was_released(std::string_view acquisition_id) noexcept {
  const ReleasedIdRing* const ring = released_ids.find();
  if (ring == nullptr) return false;
  const std::size_t hash = std::hash<std::string_view>{}(acquisition_id);
  const MutexLock lock(atfork_mutex);
  for (std::size_t slot = 0; slot < std::min(ring->ids_added_count, ReleasedIdRing::size); ++slot) {
    if (ring->hashes[slot] != hash) continue;
    const ReleasedId& released = ring->ids[slot];
    if (acquisition_id == std::string_view(released.text.data(), released.size)) return true;
  }
  return false;
}

}  // namespace memcachedlock::detail
