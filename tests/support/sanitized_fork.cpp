// Locks the heap of the address sanitizer during a fork. Otherwise the child waits for ever if
// another thread was inside malloc(). Clang's sanitizer does this itself since version 17.
#include <pthread.h>

#ifdef __clang__
#if __has_feature(address_sanitizer) && __clang_major__ < 17
namespace __asan {
void asan_mz_force_lock();
void asan_mz_force_unlock();
}  // namespace __asan
namespace {
const int fork_keeps_memory_usable = pthread_atfork(
    __asan::asan_mz_force_lock, __asan::asan_mz_force_unlock, __asan::asan_mz_force_unlock);
}
#endif
#endif
