// Gives each simulated process its own static variables of the library, and each thread its own
// thread_local ones. The library is a shared object, so each kind lies in one block of memory.
#pragma once

#include <cstddef>
#include <vector>

namespace sim {

/// The contents of one of the blocks while others are installed. Empty until its first use.
using MemoryImage = std::vector<std::byte>;

/// Finds the blocks, and takes their present contents as those of new processes and threads.
void find_library_memory();

/// Saves the blocks to the images that were installed last, and installs these.
void install_library_memory(MemoryImage& statics, MemoryImage& thread_locals);

/// Returns whether an address lies in the library's static data.
[[nodiscard]] bool is_in_library(const void* address);

/// Fails the run if the library has written a static variable that is not swapped. These are the
/// ones that don't begin as zero, because the sanitizers put megabytes of their own among them. So
/// only a build without sanitizers checks this.
void check_library_memory();

}  // namespace sim
