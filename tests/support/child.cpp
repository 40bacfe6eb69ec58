#include "support/child.hpp"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <exception>
#include <iostream>

namespace {
const pid_t first_process = getpid();
}
// The leak sanitizer calls this before it looks for leaks. A forked child has none of its parent's
// other threads, so memory that only these referred to would be reported there.
extern "C" int __lsan_is_turned_off() { return getpid() == first_process ? 0 : 1; }

pid_t in_child(const std::function<bool()>& body) {
  const pid_t child = fork();
  if (child != 0) return child;
  prctl(PR_SET_PDEATHSIG, SIGKILL);  // ctest waits for children of a failed test
  int status = 1;
  try {
    status = body() ? 0 : 1;
  } catch (const std::exception& error) {
    std::cerr << "in a child: " << error.what() << '\n';
  }
  _exit(status);
}

bool ended_well(pid_t child) {
  int status = 0;
  return child > 0 && waitpid(child, &status, 0) == child && WIFEXITED(status) &&
         WEXITSTATUS(status) == 0;
}
