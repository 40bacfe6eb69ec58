// RAII guards that preserve errno, defer pthread_cancel() and block signals in the calling thread.
#pragma once

#include <pthread.h>

#include <cerrno>
#include <csignal>

namespace memcachedlock::detail {

/// Restores errno on destruction. Application code that runs under a lock may report an error
/// through errno, and its caller reads errno only after our release has run.
class ErrnoSaver {
 public:
  ErrnoSaver() noexcept = default;
  ~ErrnoSaver() { errno = kept_; }
  ErrnoSaver(const ErrnoSaver&) = delete;
  ErrnoSaver& operator=(const ErrnoSaver&) = delete;

 private:
  const int kept_ = errno;
};

/// Defers pthread_cancel() of this thread while it exists. Use it around work that must not be
/// interrupted, such as a request to a server, and in noexcept functions.
class NoCancellation {
 public:
  NoCancellation() noexcept { pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &before_); }
  ~NoCancellation() { pthread_setcancelstate(before_, nullptr); }
  NoCancellation(const NoCancellation&) = delete;
  NoCancellation& operator=(const NoCancellation&) = delete;

 private:
  int before_ = PTHREAD_CANCEL_ENABLE;
};

/// Blocks signals in this thread while it exists, and also defers pthread_cancel(). Synchronous
/// signals such as SIGSEGV stay unblocked, because they must reach their handlers.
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
