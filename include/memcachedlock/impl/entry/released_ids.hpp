// The acquisition ids of entries that this process is removing in the background. An acquire may
// remove these entries from the record at once, because they hold nothing.
#pragma once

#include <string_view>

namespace memcachedlock::detail {

/// Allocates the memory for the ids, once. No id is remembered before. Throws std::bad_alloc.
void prepare_released_ids();

/// Remembers an id of next_acquisition_id(), until 2,048 more have followed. The background thread
/// removes the entry all the same. Allocates no memory.
void note_released(std::string_view acquisition_id) noexcept;

/// Whether exactly this id is remembered. A forked child remembers those of its parent.
[[nodiscard]] bool was_released(std::string_view acquisition_id) noexcept;

}  // namespace memcachedlock::detail
