// Remembers the acquisition ids of entries that this process has given up, but that may still be in
// their records. An acquire that finds such an entry may remove it immediately.
#pragma once

#include <string_view>

namespace memcachedlock::detail {

/// Allocates the ring buffer on the first call. Until then, note_released() does nothing. Throws
/// std::bad_alloc.
void allocate_released_id_ring();

/// Remembers an id from next_acquisition_id() until 2,048 newer ids have displaced it. Forgetting
/// an id is safe, because the entry is still removed in the background or expires. Does not
/// allocate.
void note_released(std::string_view acquisition_id) noexcept;

/// Whether this id was recently passed to note_released(). There are no false positives. A forked
/// child inherits its parent's ids.
[[nodiscard]] bool was_released(std::string_view acquisition_id) noexcept;

}  // namespace memcachedlock::detail
