#include "simulator/isolation.hpp"

#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include <csignal>
#include <cstddef>
#include <vector>

#include "simulator/trace.hpp"

namespace sim {

void forbid_real_system_calls() {
#ifndef SANITIZED
  const std::initializer_list<unsigned> forbidden{
      SYS_socket,    SYS_socketpair,      SYS_sendmsg,       SYS_recvmsg,  SYS_recvfrom,
      SYS_ppoll,     SYS_pselect6,        SYS_epoll_create1, SYS_eventfd2, SYS_timerfd_create,
      SYS_nanosleep, SYS_clock_nanosleep, SYS_clone,         SYS_clone3,   SYS_execve};
  std::vector<sock_filter> filter{BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr))};
  for (const unsigned number : forbidden) {
    filter.push_back(BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, number, 0, 1));
    filter.push_back(BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP));
  }
  filter.push_back(BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW));

  struct sigaction action {};
  action.sa_flags = SA_SIGINFO;
  action.sa_sigaction = [](int /*signal*/, siginfo_t* info, void* /*context*/) {
    fail("the real system call {} was made, which the simulator lacks", info->si_syscall);
  };
  sigaction(SIGSYS, &action, nullptr);
  const sock_fprog program{static_cast<unsigned short>(filter.size()), filter.data()};
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
#endif
}

}  // namespace sim
