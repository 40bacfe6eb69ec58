// For LD_PRELOAD: each fork() after the first fails, as it does at a limit of processes.
#include <dlfcn.h>
#include <sys/types.h>

#include <cerrno>

extern "C" pid_t fork() {
  static int calls = 0;
  if (++calls == 1) return reinterpret_cast<pid_t (*)()>(dlsym(RTLD_NEXT, "fork"))();
  errno = EAGAIN;
  return -1;
}
