// The completions for bash, zsh and fish.
#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/need_program.hpp"
#include "support/patient_client.hpp"

namespace completion_test {
namespace {

namespace mcl = memcachedlock;

/// A shell on a terminal that completes what is typed.
class Completion : public Cli {
 protected:
  Completion() {
    lock.lock();
    hostile.lock();
  }

  void complete(const Words& shell_words, const std::string& setup) {
    // The completion asks for names with a limit of 200 ms. This wrapper gives each request a
    // minute, because the machine may be busy.
    std::ofstream(file("memcachedlock"))
        << "#!/bin/bash\n[[ $* == *200ms* ]] || set -- --request-timeout 1m \"$@\"\n"
        << "exec " MEMCACHEDLOCK_PROGRAM " \"${@/#200ms/1m}\"\n";
    std::filesystem::permissions(file("memcachedlock"), std::filesystem::perms::owner_all);
    Program shell(shell_words,
                  {{"PATH", directory.path() + ":" + getenv("PATH")},
                   {"HOME", directory.path()},
                   {"COMPLETIONS", MEMCACHEDLOCK_COMPLETIONS},
                   {"TERM", "xterm"}},
                  Program::On::terminal);
    shell.type("cd " + directory.path() + "; " + setup + "; echo re''ady\n");
    ASSERT_TRUE(shell.says("ready")) << shell.output();
    const auto expect = [&](const std::string& typed, const std::string& rest) {
      const std::size_t before = shell.output().size();
      shell.type(typed + "\t");
      // A shell may draw what it completes in parts.
      EXPECT_TRUE(shell.says_after(before, rest)) << shell.output().substr(before);
      shell.type("\x15");  // deletes the line
    };
    const std::string program = "memcachedlock --servers " + server.address() + " ";
    expect("memcachedlock insp", "ect");
    expect(program + "inspect nightly-r", "eport");
    expect(program + "run k --on-l", "ost");
    expect(program + "break --y", "es");
    expect(program + "run k -- saslpass", "wd2");
    // Promise: a hostile name is completed to the last byte, and no command in it is run.
    const std::size_t before = shell.output().size();
    shell.type(program + "inspect evi\t");
    ASSERT_TRUE(shell.says_after(before, "last")) << shell.output().substr(before);
    shell.type(" | grep -c 'process " + std::to_string(getpid()) + "' && echo fou''nd\n");
    EXPECT_TRUE(shell.says_after(before, "found")) << shell.output().substr(before);
    EXPECT_EQ(access(file("PWNED").c_str(), F_OK), -1);
    // A command in another word of the line is not run either.
    shell.type("memcachedlock --scope '$(touch${IFS}PWNED)' " + program.substr(14) +
               "inspect nightly-r\t\x15");
    shell.type("echo en''d\n");
    ASSERT_TRUE(shell.says("end"));
    EXPECT_EQ(access(file("PWNED").c_str(), F_OK), -1);
  }

  const mcl::MemcachedClient client = patient_client(server.address());
  mcl::Lock lock{client, "nightly-report"};
  // Has every character that means something to a shell.
  mcl::Lock hostile{
      client,
      "evil$(touch${IFS}PWNED)`touch${IFS}PWNED`;touch<PWNED>PWNED|a&b:c=d'e\"f\\g*?[h]"
      "{i,j}~k#l!m%n@o(p)last"};
};

TEST_F(Completion, OfBash) {
  complete({"bash", "--norc", "--noprofile", "-i"},
           "set +H; source $COMPLETIONS/memcachedlock.bash");
}

TEST_F(Completion, OfZsh) {
  need_program("zsh");
  complete({"zsh", "-f", "-i"},
           "fpath=($COMPLETIONS $fpath); autoload -U compinit; compinit -u -D; PS1='$ '");
}

TEST_F(Completion, OfFish) {
  need_program("fish");
  complete({"fish", "--no-config", "-i"},
           "set fish_autosuggestion_enabled 0; source $COMPLETIONS/memcachedlock.fish");
}

}  // namespace
}  // namespace completion_test
