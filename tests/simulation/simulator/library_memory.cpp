#include "simulator/library_memory.hpp"

#include <link.h>

#include <algorithm>
#include <cstring>
#include <span>
#include <string_view>

#include "simulator/sanitizer.hpp"
#include "simulator/trace.hpp"

namespace sim {

namespace {

class Block {
 public:
  Block() = default;
  Block(void* begin, std::size_t size) : live_(static_cast<std::byte*>(begin), size) {
    unpoison(begin, size);
    fresh_.assign(live_.begin(), live_.end());
  }

  void install(MemoryImage& image) {
    if (installed_ == &image) return;
    if (installed_ != nullptr) installed_->assign(live_.begin(), live_.end());
    std::memcpy(live_.data(), (image.empty() ? fresh_ : image).data(), live_.size());
    installed_ = &image;
  }

  /// Returns the first byte that is not as it was at the start, or null.
  [[nodiscard]] const std::byte* first_change() const {
    const auto changed = std::mismatch(live_.begin(), live_.end(), fresh_.begin()).first;
    return changed != live_.end() ? &*changed : nullptr;
  }
  [[nodiscard]] bool empty() const { return live_.empty(); }

 private:
  std::span<std::byte> live_;
  MemoryImage fresh_;
  MemoryImage* installed_ = nullptr;
};

Block data;
Block bss;
Block tls;
std::span<const std::byte> writable;
std::uintptr_t load_address = 0;

int find_blocks(dl_phdr_info* object, std::size_t /*size*/, void* /*unused*/) {
  if (!std::string_view(object->dlpi_name).ends_with(SIMULATED_LIBRARY)) return 0;
  load_address = object->dlpi_addr;
  for (const auto& segment : std::span(object->dlpi_phdr, object->dlpi_phnum)) {
    if (segment.p_type == PT_TLS) tls = {object->dlpi_tls_data, segment.p_memsz};
    if (segment.p_type != PT_LOAD || (segment.p_flags & PF_W) == 0) continue;
    // NOLINTNEXTLINE(performance-no-int-to-ptr): the loader gives addresses as numbers
    auto* const begin = reinterpret_cast<std::byte*>(object->dlpi_addr + segment.p_vaddr);
#ifndef SANITIZED
    data = {begin, segment.p_filesz};
#endif
    writable = {begin, segment.p_memsz};
    bss = {begin + segment.p_filesz, segment.p_memsz - segment.p_filesz};
  }
  return 1;
}

}  // namespace

void find_library_memory() {
  dl_iterate_phdr(find_blocks, nullptr);
  if (bss.empty() || tls.empty()) fail("{} is not loaded", SIMULATED_LIBRARY);
}

void install_library_memory(MemoryImage& statics, MemoryImage& thread_locals) {
  bss.install(statics);
  tls.install(thread_locals);
}

bool is_in_library(const void* address) {
  return address >= writable.data() && address < writable.data() + writable.size();
}

void check_library_memory() {
  if (const std::byte* const changed = data.first_change()) {
    fail(
        "all simulated processes share the library's static variable at {:#x}: let it begin as "
        "zero",
        reinterpret_cast<std::uintptr_t>(changed) - load_address);
  }
}

}  // namespace sim
