// The end of a thread, as a catch block sees it.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <exception>

namespace memcachedlock::detail {

/// In a `catch (...)`: whether no exception was caught, but the unwinding by which pthread_exit()
/// and pthread_cancel() end the thread. The block must then end by `throw;`, because the C library
/// aborts the process otherwise. `try { throw; }` in the block ends it too.
///
/// libc++abi aborts even after `throw;`. So code of the program runs under a `catch (...)` only
/// where no destructor and no catch of a type can do the job.
inline bool is_thread_exiting() noexcept { return std::current_exception() == nullptr; }

}  // namespace memcachedlock::detail
