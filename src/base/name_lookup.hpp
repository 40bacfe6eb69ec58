// Look-ups of host names, and forks that come during one.
#pragma once

namespace memcachedlock::detail {

/// Exists while getaddrinfo() looks up a name. The C library holds locks at the beginning and at
/// the end of a look-up, and does not release them in a forked child. The child could then never
/// look up a name, so a fork waits until these look-ups have got past that. A numeric address takes
/// none of these locks.
///
/// Only for threads of the library, because the destructor resets the thread's resolver.
class NameLookup {
 public:
  NameLookup();
  ~NameLookup();
  NameLookup(const NameLookup&) = delete;
  NameLookup& operator=(const NameLookup&) = delete;

  /// To be called before a fork. Lets no look-up begin, and waits until there is none, or until the
  /// last one has run for 300 ms: it then waits for the network, and has these locks only for a
  /// moment at its end.
  static void pause_all() noexcept;
  /// To be called after a fork in the parent.
  static void go_on() noexcept;
  /// To be called in the child, which has none of the threads that were looking up names.
  static void forget_all() noexcept;
};

}  // namespace memcachedlock::detail
