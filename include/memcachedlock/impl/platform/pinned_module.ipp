#include "pinned_module.hpp"

#include <dlfcn.h>
#include <link.h>

namespace memcachedlock::detail {

void pin_this_module() noexcept {
  // Another copy of the library could interpose a function, but not a local variable.
  static constexpr char in_this_module = 0;
  Dl_info symbol{};
  void* module = nullptr;
  // The link map names the main program "", which dlopen() accepts without searching for a file.
  if (dladdr1(&in_this_module, &symbol, &module, RTLD_DL_LINKMAP) != 0)
    (void)dlopen(static_cast<link_map*>(module)->l_name, RTLD_LAZY | RTLD_NOLOAD | RTLD_NODELETE);
}

}  // namespace memcachedlock::detail
