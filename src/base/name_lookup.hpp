// Look-ups of host names, and forks that come during one.
#pragma once

#include <memory>

namespace memcachedlock::detail {

/// Exists while a thread of the library looks up a name with getaddrinfo(). Protects a forked child
/// from two things that glibc leaves to it:
/// - Locks, which a look-up takes at its beginning and at its end. The child could never look up a
///   name, so a fork waits for running look-ups. A numeric address takes none of these locks.
/// - The state of the thread's resolver, with its socket. glibc keeps that in the thread's stack,
///   and gives the stack to a later thread without clearing it. That thread uses the socket, and
///   takes a lock as it ends. So the state is cleared after the look-up, and in the child.
class NameLookup {
 public:
  NameLookup();
  ~NameLookup();
  NameLookup(const NameLookup&) = delete;
  NameLookup& operator=(const NameLookup&) = delete;

  /// To be called before a fork. Lets no look-up begin, and waits until there is none, or until the
  /// latest has run for 300 ms. That one waits for DNS, and has a lock only for a moment at its
  /// end.
  static void pause_all() noexcept;
  /// To be called after a fork, in both processes.
  static void go_on() noexcept;
  /// To be called in a forked child, which has none of the threads that were looking up names.
  static void forget_all() noexcept;
  /// To be called in a copy of the process for which no fork handler has run.
  static void go_on_in_copy() noexcept;

  struct Running;

 private:
  // Not on the stack, which another handler in the child may give away before forget_all().
  const std::unique_ptr<Running> running_;
};

}  // namespace memcachedlock::detail
