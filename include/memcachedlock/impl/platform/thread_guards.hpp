// Guards that keep errno, signals and pthread_cancel() of the calling thread from a request.
#pragma once

#include <pthread.h>

#include <cerrno>
#include <csignal>

namespace memcachedlock::detail {

/// Restores errno when it ends. A function that works under a lock may report an error by errno,
/// and its caller reads that only after the release.
class ErrnoSaver {
 public:
  ErrnoSaver() noexcept = default;
  ~ErrnoSaver() { errno = kept_; }
  ErrnoSaver(const ErrnoSaver&) = delete;
  ErrnoSaver& operator=(const ErrnoSaver&) = delete;

 private:
  const int kept_ = errno;
};

/// Delays pthread_cancel() of this thread while it lives. For work that can't be left half done,
/// such as a request to a server, and for functions that are noexcept.
class NoCancellation {
 public:
  NoCancellation() noexcept { pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &before_); }
  ~NoCancellation() { pthread_setcancelstate(before_, nullptr); }
  NoCancellation(const NoCancellation&) = delete;
  NoCancellation& operator=(const NoCancellation&) = delete;

 private:
  int before_ = PTHREAD_CANCEL_ENABLE;
};

/// Blocks all signals in this thread while it lives, except those that the thread causes by an
/// error: they must reach their handler. Delays pthread_cancel() too.
class SignalMask {
 public:
  SignalMask() noexcept {
    sigset_t all;
    sigfillset(&all);
    for (const int fault : {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGABRT, SIGSYS}) {
      sigdelset(&all, fault);
    }
    pthread_sigmask(SIG_BLOCK, &all, &before_);
  }
  ~SignalMask() { pthread_sigmask(SIG_SETMASK, &before_, nullptr); }
  SignalMask(const SignalMask&) = delete;
  SignalMask& operator=(const SignalMask&) = delete;

 private:
  sigset_t before_;
  const NoCancellation uncancelled_;
};

}  // namespace memcachedlock::detail
