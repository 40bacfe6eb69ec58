// What the address sanitizer must be told about stacks and memory. Without it, these do nothing.
#pragma once

#include <cstddef>

#ifdef SANITIZED
#include <sanitizer/asan_interface.h>
#endif

namespace sim {

#ifdef SANITIZED
inline void unpoison(const void* memory, std::size_t size) {
  __asan_unpoison_memory_region(memory, size);
}
inline void begin_stack_switch(const void* to, std::size_t size) {
  __sanitizer_start_switch_fiber(nullptr, to, size);
}
/// Gives the bounds of the stack that was left.
inline void end_stack_switch(const void*& from, std::size_t& size) {
  __sanitizer_finish_switch_fiber(nullptr, &from, &size);
}
#else
inline void unpoison(const void* /*memory*/, std::size_t /*size*/) {}
inline void begin_stack_switch(const void* /*to*/, std::size_t /*size*/) {}
inline void end_stack_switch(const void*& /*from*/, std::size_t& /*size*/) {}
#endif

}  // namespace sim
