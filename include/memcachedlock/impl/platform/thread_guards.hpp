// RAII guards that preserve errno, defer pthread_cancel() and block signals in the calling thread.
#pragma once

#include <pthread.h>

#include <cerrno>
#include <csignal>

namespace memcachedlock::detail {

/// Restores errno on destruction. Application code that runs under a lock may report an error
/// through errno, and releasing the lock must not overwrite that value before the application reads
/// it.
class ErrnoSaver {
 public:
  ErrnoSaver() noexcept = default;
  ~ErrnoSaver() { errno = saved_errno_; }
  ErrnoSaver(const ErrnoSaver&) = delete;
  ErrnoSaver& operator=(const ErrnoSaver&) = delete;

 private:
  const int saved_errno_ = errno;
};

/// Defers pthread_cancel() of this thread while it exists. Use it around work that must not be
/// interrupted, such as a request to a server, and in noexcept functions.
class NoCancellation {
 public:
  NoCancellation() noexcept {
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &previous_cancel_state_);
  }
  ~NoCancellation() { pthread_setcancelstate(previous_cancel_state_, nullptr); }
  NoCancellation(const NoCancellation&) = delete;
  NoCancellation& operator=(const NoCancellation&) = delete;

 private:
  int previous_cancel_state_ = PTHREAD_CANCEL_ENABLE;
};

/// Blocks signals in this thread while it exists, and also defers pthread_cancel(). Synchronous
/// signals such as SIGSEGV stay unblocked, because they must reach their handlers.
class SignalMask {
 public:
  SignalMask() noexcept {
    sigset_t blocked_signals;
    sigfillset(&blocked_signals);
    for (const int synchronous_signal :
         {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGABRT, SIGSYS}) {
      sigdelset(&blocked_signals, synchronous_signal);
    }
    pthread_sigmask(SIG_BLOCK, &blocked_signals, &previous_mask_);
  }
  ~SignalMask() { pthread_sigmask(SIG_SETMASK, &previous_mask_, nullptr); }
  SignalMask(const SignalMask&) = delete;
  SignalMask& operator=(const SignalMask&) = delete;

 private:
  sigset_t previous_mask_;
  const NoCancellation no_cancellation_;
};

}  // namespace memcachedlock::detail
