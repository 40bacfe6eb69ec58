// `run` and the processes that its command starts: the lock lasts as long as their work.
#include <unistd.h>

#include <csignal>
#include <filesystem>
#include <fstream>
#include <string>

#include "cli/cli_fixture.hpp"

namespace run_processes_test {

using On = Program::On;

/// A start script with a worker. After SIGTERM, SIGINT or SIGHUP the worker finishes its work,
/// which takes until the test allows its end.
class StartScript : public Cli {
 protected:
  StartScript() {
    // The worker's loops also end when the test has removed its directory.
    const std::string loop =
        "while [ -e " + file("worker") + " -a ! -e " + file("end") + " ]; do sleep 0.01; done";
    std::ofstream(file("worker")) << "exec 2>/dev/null; trap 'echo >>" << file("asked")
                                  << "' TERM INT HUP\n"
                                  << "echo $$ >" << file("pid") << "; echo up\n"
                                  << loop << '\n';
  }

  /// The command line of `run`. The script starts its worker after the words `before`.
  Words job(const std::string& before, const Words& options = {},
            const std::string& after = "; true") const {
    Words words{"run", "job", "--shell", before + " sh " + file("worker") + after};
    words.insert(words.end(), options.begin(), options.end());
    return line(words);
  }
  pid_t worker() const { return std::stoi(content(file("pid"))); }
  bool is_asked() const { return std::filesystem::exists(file("asked")); }
  bool worker_ends() const {
    return eventually([&] { return !is_running(worker()); });
  }

  /// Checks that `run` holds the lock until the worker has ended, and then ends with `status`.
  void expect_lock_until_the_end(Program& program, int status) const {
    ASSERT_TRUE(eventually([&] { return is_asked(); }));
    EXPECT_EQ(run({"run", "job", "--wait", "300ms", "--", "true"}).status, 1);
    EXPECT_TRUE(is_running(program.pid()));
    std::ofstream(file("end")).put('\n');
    EXPECT_EQ(program.wait().status, status);
    EXPECT_FALSE(is_running(worker()));
    EXPECT_EQ(content(file("asked")), "\n");  // one signal
    EXPECT_EQ(run({"inspect", "job"}).status, 1);
  }
};

struct Start {
  const char* name;
  On on;
  const char* worker_by;
};

void PrintTo(const Start& start, std::ostream* out) { *out << start.name; }

class Started : public StartScript, public testing::WithParamInterface<Start> {};

INSTANTIATE_TEST_SUITE_P(Run, Started,
                         testing::Values(Start{"ByCron", On::pipes, ""},
                                         Start{"OnATerminal", On::terminal, "trap '' HUP;"},
                                         Start{"WithAWorkerInItsOwnSession", On::pipes, "setsid"}),
                         testing::PrintToStringParamName());

TEST_P(Started, TheLockOutlastsAShellThatASignalHasEnded) {
  Program program(job(GetParam().worker_by), {}, GetParam().on);
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  expect_lock_until_the_end(program, 128 + SIGTERM);
}

TEST_P(Started, ALostLockEndsTheWorker) {
  Program program(job(GetParam().worker_by, {"--lease", "3s", "--grace", "1h"}), {}, GetParam().on);
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  ASSERT_TRUE(eventually([&] { return is_asked(); }));
  std::ofstream(file("end")).put('\n');
  EXPECT_EQ(program.wait().status, 75);
  EXPECT_FALSE(is_running(worker()));
}

TEST_P(Started, ALossAfterTheShellsEndKillsTheWorker) {
  Program program(job(GetParam().worker_by, {"--lease", "3s", "--grace", "100ms"}), {},
                  GetParam().on);
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  ASSERT_TRUE(eventually([&] { return is_asked(); }));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  EXPECT_EQ(program.wait().status, 75);
  EXPECT_TRUE(worker_ends());
}

TEST_P(Started, AKilledRunTakesTheWorkerAlong) {
  Program program(job(GetParam().worker_by, {"--lease", "1h"}), {}, GetParam().on);
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGKILL);
  ASSERT_TRUE(becomes_free("job"));
  EXPECT_FALSE(is_running(worker()));
}

TEST_F(StartScript, InMixedModeOnlyTheEndOfTheCommandSignalsItsWorker) {
  Program program(job("trap 'echo reloads' HUP; trap 'echo drains' TERM; trap 'exit 0' USR1;",
                      {"--kill-mode", "mixed"}, " & until wait; do :; done"));
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGHUP);
  ASSERT_TRUE(program.says("reloads"));
  program.signal(SIGTERM);
  ASSERT_TRUE(program.says("drains"));
  EXPECT_FALSE(is_asked());
  program.signal(SIGUSR1);  // it would kill the worker
  expect_lock_until_the_end(program, 0);
}

TEST_F(StartScript, InMixedModeTheLockOutlastsAShellThatQuits) {
  Program program(job("trap 'exit 0' QUIT;", {"--kill-mode", "mixed"}, " & wait"));
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGQUIT);
  expect_lock_until_the_end(program, 0);
}

TEST_F(StartScript, InMixedModeALostLockEndsTheWorker) {
  Program program(job("trap : TERM;", {"--kill-mode", "mixed", "--lease", "3s", "--grace", "1h"}));
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  ASSERT_TRUE(eventually([&] { return is_asked(); }));
  std::ofstream(file("end")).put('\n');
  EXPECT_EQ(program.wait().status, 75);
}

TEST_F(StartScript, TheLockOutlastsAShellThatExitsOnASignal) {
  Program program(job("trap 'exit 0' TERM;", {}, " & wait"));
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  expect_lock_until_the_end(program, 0);
}

TEST_F(StartScript, TheLockOutlastsAShellThatIsInterrupted) {
  // A shell waits for its child after ^C, so this script is one of Perl.
  Program program(
      line({"run", "job", "--", "perl", "-e", "fork or exec 'sh', @ARGV; wait", file("worker")}),
      {}, On::terminal);
  ASSERT_TRUE(program.says("up"));
  program.type("\x03");
  expect_lock_until_the_end(program, 128 + SIGINT);
}

// A shell makes its background jobs ignore SIGINT and SIGQUIT.
TEST_P(Started, AnInterruptEndsAWorkerInTheBackground) {
  Program program(job(GetParam().worker_by, {}, " & wait"), {}, GetParam().on);
  ASSERT_TRUE(program.says("up"));
  if (GetParam().on == On::terminal) {
    program.type("\x03");
  } else {
    program.signal(SIGINT);
  }
  expect_lock_until_the_end(program, 128 + SIGINT);
}

TEST_F(StartScript, TheLockOutlastsAShellThatIsKilled) {
  Program program(job("echo $$;"));
  ASSERT_TRUE(program.says("up"));
  kill(std::stoi(program.output()), SIGKILL);
  expect_lock_until_the_end(program, 128 + SIGKILL);
}

TEST_F(StartScript, ALongWaitNamesAProcessAndPassesSignalsOn) {
  Program program(job(""), {}, On::terminal);
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  ASSERT_TRUE(program.says("stays held until its remaining processes exit, including process "));
  program.signal(SIGUSR1);
  EXPECT_EQ(program.wait().status, 128 + SIGTERM);
  EXPECT_FALSE(is_running(worker()));
}

TEST_F(StartScript, ANormalExitLeavesADaemonAlone) {
  Program program(job("trap 'exit 0' HUP; setsid", {}, " & wait"));
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGHUP);
  EXPECT_EQ(program.wait().status, 0);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
  EXPECT_TRUE(is_running(worker()));
  EXPECT_FALSE(is_asked());
}

class OwnSignal : public StartScript, public testing::WithParamInterface<int> {};

INSTANTIATE_TEST_SUITE_P(Run, OwnSignal, testing::Values(SIGPIPE, SIGTERM, SIGKILL));

TEST_P(OwnSignal, ADaemonOutlivesAShellThatEndsWithoutASignalToRun) {
  Words words =
      job("echo $$; setsid -f", {}, "; touch " + file("detached") + "; " + wait_for(file("never")));
  words.insert(words.begin(), {"env", "--default-signal=PIPE"});
  Program program(words);
  ASSERT_TRUE(program.says("up"));
  // The worker is a daemon only once `setsid` has ended.
  ASSERT_TRUE(eventually([&] { return std::filesystem::exists(file("detached")); }));
  kill(std::stoi(program.output()), GetParam());
  ASSERT_TRUE(becomes_free("job"));
  EXPECT_EQ(program.wait().status, 128 + GetParam());
  EXPECT_TRUE(is_running(worker()));
  EXPECT_FALSE(is_asked());
}

TEST_F(StartScript, TheLockOutlastsAKilledShellWhoseWorkerHasItsOwnGroup) {
  Program program(job("echo $$; perl -e 'setpgrp; exec @ARGV'"));
  ASSERT_TRUE(program.says("up"));
  kill(std::stoi(program.output()), SIGKILL);
  expect_lock_until_the_end(program, 128 + SIGKILL);
}

TEST_F(StartScript, AChildFromBeforeTheCommandIsLeftAlone) {
  Words words{"sh", "-c", "sh " + file("worker") + " & exec \"$@\"", "sh"};
  for (const std::string& word :
       line({"run", "job", "--shell", "echo begun; " + wait_for(file("never"))})) {
    words.push_back(word);
  }
  Program program(words);
  ASSERT_TRUE(program.says("up") && program.says("begun"));
  program.signal(SIGTERM);
  EXPECT_EQ(program.wait().status, 128 + SIGTERM);
  EXPECT_TRUE(is_running(worker()));
  EXPECT_FALSE(is_asked());
}

TEST_F(StartScript, AnOrphanOfAChildFromBeforeTheCommandIsLeftAlone) {
  const std::string daemon = "(" + wait_for(file("begun")) + "; (setsid sh " + file("worker") +
                             " &); echo orphaned) & exec \"$@\"";
  Words words{"sh", "-c", daemon, "sh"};
  for (const std::string& word :
       line({"run", "job", "--shell", "echo >" + file("begun") + "; " + wait_for(file("never"))})) {
    words.push_back(word);
  }
  Program program(words);
  ASSERT_TRUE(program.says("up") && program.says("orphaned"));
  program.signal(SIGTERM);
  ASSERT_TRUE(becomes_free("job"));
  EXPECT_TRUE(is_running(worker()));
  EXPECT_FALSE(is_asked());
}

TEST_F(StartScript, TheLockOutlastsAShellBesideAChildFromBefore) {
  Words words{"sh", "-c", "(" + wait_for(file("end")) + ") & exec \"$@\"", "sh"};
  for (const std::string& word : job("setsid")) words.push_back(word);
  Program program(words);
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  expect_lock_until_the_end(program, 128 + SIGTERM);
}

TEST_F(StartScript, AnInnerRunThatIsKilledByALossFreesItsLock) {
  Program program(
      job(patient_program + " --servers " + server.address() + " run inner --lease 1h --",
          {"--lease", "3s", "--on-lost", "kill"}));
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  EXPECT_EQ(program.wait().status, 75);
  EXPECT_TRUE(worker_ends());
  EXPECT_TRUE(becomes_free("inner"));
}

TEST_F(StartScript, TheKeeperOfNoForkClosesInheritedDescriptors) {
  Words words{"bash", "-c", "exec \"$@\" 3>" + file("open") + " 200>&3", "bash"};
  for (const std::string& word : job("exec", {"--no-fork"}, "")) words.push_back(word);
  Program program(words);
  ASSERT_TRUE(program.says("up"));
  const int keeper = holder_of("job")["holders"][0]["pid"];
  for (const char* number : {"3", "200"}) {
    std::error_code closed;
    EXPECT_NE(
        std::filesystem::read_symlink("/proc/" + std::to_string(keeper) + "/fd/" + number, closed),
        file("open"));
  }
}

}  // namespace run_processes_test
