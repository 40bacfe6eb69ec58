// Requests transparent huge pages for anonymous mappings. compiler_launcher.sh preloads this into
// g++, whose garbage collector calls mmap() directly and so bypasses glibc's tunable for malloc().
#include <sys/mman.h>

#include <cstddef>

extern "C" void* mmap(void* address, std::size_t size, int protection, int flags, int file,
                      off_t offset) noexcept {
  void* const mapping = mmap64(address, size, protection, flags, file, offset);
  if (mapping != MAP_FAILED && (flags & MAP_ANONYMOUS) != 0) madvise(mapping, size, MADV_HUGEPAGE);
  return mapping;
}
