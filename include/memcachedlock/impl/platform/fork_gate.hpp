// Delays fork() while another thread is inside a third-party library that has global locks.
#pragma once

namespace memcachedlock::detail {

/// Create an instance around a call into a library that has global mutexes, such as OpenSSL. It
/// delays fork(), because the child would inherit those mutexes in the locked state. fork() waits
/// for all instances to be destroyed, but gives up 300 ms after the newest one was created, because
/// a call that takes longer is most likely waiting for the network and holds no mutex. Instances
/// must not be nested.
class ForkBlocker {
 public:
  ForkBlocker() noexcept;
  ~ForkBlocker();
  ForkBlocker(const ForkBlocker&) = delete;
  ForkBlocker& operator=(const ForkBlocker&) = delete;

  /// Called before a fork. Blocks the creation of new instances and waits for the existing ones.
  static void pause_all() noexcept;
  /// Called in the parent after a fork. Allows new instances again.
  static void resume_all() noexcept;
  /// Called in the child after a fork. Resets the state, because the other threads do not exist
  /// there.
  static void reset_in_child() noexcept;
};

}  // namespace memcachedlock::detail
