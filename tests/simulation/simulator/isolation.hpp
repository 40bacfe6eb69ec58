// Keeps the real world out of a run.
#pragma once

namespace sim {

/// Fails the run at a system call that would sleep, start a thread or reach the network. Such a
/// call shows that the library uses a function of libc which is not simulated yet. Does nothing
/// where seccomp is missing, and under the sanitizers, whose reports need these calls.
void forbid_real_system_calls();

}  // namespace sim
