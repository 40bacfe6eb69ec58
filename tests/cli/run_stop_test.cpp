// How `run` stops a job in difficult conditions: on a host with many processes, when a process
// cannot be killed, and while `run` itself is stopped.
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <filesystem>
#include <string>
#include <thread>

#include "cli/cli_fixture.hpp"
#include "support/contains.hpp"

namespace run_stop_test {
namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

class StoppingAJob : public testing::Test {
 protected:
  /// Starts `run` with a shell script, after the words in `launcher`.
  Program start(Words options, const std::string& script, Words launcher = {}) const {
    options.insert(options.begin(), {"run", "job", "--lease", "3s", "--shell", script});
    for (const std::string& word : command_line(server.address(), options))
      launcher.push_back(word);
    return Program(launcher, {{"MEMCACHEDLOCK_RESTART_WINDOW", "1500ms"}});
  }
  /// Returns the PID that the script prints on a line after `name` and an equals sign.
  static pid_t pid_of(Program& program, const std::string& name) {
    EXPECT_TRUE(program.says(name + '='));
    const std::size_t start = program.output().find(name + '=') + name.size() + 1;
    EXPECT_TRUE(program.says_after(start, "\n"));
    return std::stoi(program.output().substr(start));
  }
  static bool exits(pid_t process) {
    return eventually([&] { return !is_running(process); });
  }
  void break_lock() const {
    EXPECT_EQ(run_at(server.address(), {"break", "job", "--yes"}).status, 0);
  }

  const LocalServer server{Words{"-M"}};
};

// The test counts read() calls, because the elapsed time depends on the machine's load.
TEST_F(StoppingAJob, UnrelatedProcessesAreNotExamined) {
  if (!std::filesystem::exists("/proc/thread-self/children") || content("/proc/self/io").empty())
    GTEST_SKIP() << "needs CONFIG_PROC_CHILDREN and CONFIG_TASK_IO_ACCOUNTING";
  constexpr int crowd_size = 1'000;
  Program crowd({"perl", "-e",
                 "$| = 1; fork or exit for 1 .. shift; print 'up'; <STDIN>; 1 while wait > 0",
                 std::to_string(crowd_size)});
  ASSERT_TRUE(crowd.says("up"));
  // A shell's counters include the children that it has waited for.
  Program program = start({}, "trap '' TERM; setsid sh -c 'echo step=$$; exec sleep 1000' & wait",
                          {"sh", "-c", "\"$@\"; grep syscr /proc/$$/io", "sh"});
  const pid_t step = pid_of(program, "step");
  break_lock();
  const std::string output = program.wait().output;
  crowd.type("\n");
  crowd.wait();

  EXPECT_TRUE(exits(step));
  EXPECT_LT(std::stoi(output.substr(output.find(':') + 1)), crowd_size);
}

// A thread's children are listed separately from those of its process's main thread.
TEST_F(StoppingAJob, AChildOfAnotherThreadGetsSigterm) {
  if (Program({"perl", "-Mthreads", "-e", ""}).wait().status != 0)
    GTEST_SKIP() << "needs Perl with threads";
  Program program = start(
      {"--grace", "1h"},
      "exec perl -Mthreads -e '$SIG{TERM} = sub {}; threads->create(sub { system @ARGV })->join' "
      "setsid sh -c 'echo step=$$; exec sleep 1000'");
  const pid_t step = pid_of(program, "step");
  break_lock();
  EXPECT_TRUE(exits(step));
}

// Without CAP_KILL, root cannot signal another user's processes, as an ordinary user cannot signal
// those that sudo starts.
TEST_F(StoppingAJob, ProcessesThatSurviveSigkillAreReported) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  const auto survivor = [](const std::string& name) {
    return "setpriv --reuid=65534 sh -c 'echo " + name + "=$$; exec cat' <&3";
  };
  for (const char* on_lost : {"term", "kill"}) {
    Program program =
        start({"--on-lost", on_lost},
              "exec 3<&0 2>&1; " + survivor("step") + " & exec " + survivor("command"),
              {"setpriv", "--bounding-set=-kill", "--inh-caps=-kill", "sh", "-c",
               "exec \"$@\" 2>&1", "sh"});
    const pid_t step = pid_of(program, "step");
    const pid_t command = pid_of(program, "command");
    break_lock();
    for (const pid_t process : {step, command}) {
      EXPECT_TRUE(program.says("process " + std::to_string(process) + " (cat) survived SIGKILL"))
          << program.output();
    }
    kill(command, SIGKILL);
    EXPECT_EQ(program.wait().status, 75);
  }
}

TEST_F(StoppingAJob, ProcessesThatSigkillTerminatesAreNotReported) {
  Program program = start({"--on-lost", "kill"}, "sleep 1000 & echo up; wait");
  ASSERT_TRUE(program.says("up"));
  break_lock();
  const Ended ended = program.wait();
  EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
}

/// A script that reports SIGTERM. It has one step, and starts no processes after its output.
constexpr const char* script_with_step =
    "trap 'echo term; exit' TERM; sleep 1000 & echo step=$!; echo command=$$; wait";

TEST_F(StoppingAJob, AJobIsKilledWhileRunIsStopped) {
  for (const Words& options : {Words{}, Words{"--on-lost", "kill", "--grace", "1h"}}) {
    Program program = start(
        options, "setsid env -i sh -c 'echo step=$$; exec sleep 1000' & echo command=$$; wait");
    const pid_t step = pid_of(program, "step");
    const pid_t command = pid_of(program, "command");
    program.signal(SIGSTOP);
    EXPECT_EQ(run_at(server.address(), {"run", "job", "--", "true"}).status, 0);
    EXPECT_TRUE(exits(step) && exits(command));

    program.signal(SIGCONT);
    const Ended ended = program.wait();
    EXPECT_EQ(ended.status, 75);
    EXPECT_TRUE(contains(ended.errors, "was lost, and another process may hold it now"));
  }
}

TEST_F(StoppingAJob, RenewalsPostponeTheDeadline) {
  EXPECT_EQ(start({}, "sleep 5").wait().status, 0);
}

TEST_F(StoppingAJob, AnExplicitGracePostponesTheDeadline) {
  Program program = start({"--grace", "4s"}, script_with_step);
  const pid_t command = pid_of(program, "command");
  const auto stopped_at = Clock::now();
  program.signal(SIGSTOP);
  EXPECT_TRUE(exits(command));
  EXPECT_GE(Clock::now() - stopped_at, 4s);
}

TEST_F(StoppingAJob, AJobThatIgnoresTheLossHasNoDeadline) {
  Program program = start({"--on-lost", "ignore"}, "echo up; sleep 5; echo done");
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGSTOP);
  EXPECT_TRUE(program.says("done"));
}

TEST_F(StoppingAJob, AStepThatIsNotSuspendedWithItsJobIsKilled) {
  Program program = start({}, script_with_step);
  const pid_t step = pid_of(program, "step");
  kill(pid_of(program, "command"), SIGSTOP);
  program.signal(SIGSTOP);
  EXPECT_TRUE(exits(step));
}

TEST_F(StoppingAJob, ASuspendedJobIsKilledShortlyAfterItResumesWithoutRun) {
  Program program = start({}, script_with_step);
  const pid_t command = pid_of(program, "command");
  kill(-command, SIGSTOP);
  program.signal(SIGSTOP);
  std::this_thread::sleep_for(5s);
  ASSERT_TRUE(is_running(command));

  const auto resumed_at = Clock::now();
  kill(-command, SIGCONT);
  EXPECT_TRUE(exits(command));
  EXPECT_GE(Clock::now() - resumed_at, 300ms);  // the time in which `run` could have sent SIGTERM
}

// The guard process is suspended too, as in a paused container or on a host that sleeps.
TEST_F(StoppingAJob, AFrozenJobGetsSigtermFirst) {
  if (!std::filesystem::exists("/proc/thread-self/children"))
    GTEST_SKIP() << "needs CONFIG_PROC_CHILDREN";
  Program program = start({"--grace", "3s"}, script_with_step);
  const pid_t command = pid_of(program, "command");
  const std::string run_pid = std::to_string(program.pid());
  const std::string children = content("/proc/" + run_pid + "/task/" + run_pid + "/children");
  const pid_t guard = std::stoi(children.substr(children.find(' ')));
  for (const pid_t target : {-command, guard, program.pid()}) kill(target, SIGSTOP);
  std::this_thread::sleep_for(7s);

  for (const pid_t target : {-command, guard, program.pid()}) {
    kill(target, SIGCONT);
    std::this_thread::sleep_for(100ms);
  }
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 75);
  EXPECT_TRUE(contains(ended.output, "term"));
}

}  // namespace
}  // namespace run_stop_test
