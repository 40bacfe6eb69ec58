// Keeps forks out of other libraries that have global locks.
#pragma once

namespace memcachedlock::detail {

/// A fork waits while such an object lives, because the child would inherit those locks locked.
/// It waits for 300 ms at most after the latest one was made. By then the thread most likely waits
/// for the network, and holds no lock. The objects must not be nested.
class ForkBlocker {
 public:
  ForkBlocker() noexcept;
  ~ForkBlocker();
  ForkBlocker(const ForkBlocker&) = delete;
  ForkBlocker& operator=(const ForkBlocker&) = delete;

  /// To be called before a fork. Lets no object be made, and waits for the others.
  static void pause_all() noexcept;
  /// To be called after a fork in the parent.
  static void resume_all() noexcept;
  /// To be called in the child, which has none of the other threads.
  static void forget_all() noexcept;
};

}  // namespace memcachedlock::detail
