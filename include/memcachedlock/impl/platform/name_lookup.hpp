// Look-ups of host names, and forks that come during one.
#pragma once

#include <functional>

namespace memcachedlock::detail {

/// Keeps a forked child from inheriting two things of glibc's getaddrinfo():
/// - Locks. A look-up takes them at its beginning and at its end, and its thread takes one as it
///   ends. A child that inherits one can never look up a name, so a fork waits for look-ups.
/// - The resolver's state, with its socket. glibc keeps that in the thread's stack, and gives the
///   stack to a later thread without clearing it. That thread would use the socket, and take a
///   lock as it ends. So each look-up has a stack that glibc does not reuse.
///
/// Calls `look_up` in a new thread, and waits until that has ended. If no thread can be made, calls
/// it in this one, whose stack glibc may reuse. `look_up` must not throw.
void run_name_lookup(const std::function<void()>& look_up) noexcept;

}  // namespace memcachedlock::detail
