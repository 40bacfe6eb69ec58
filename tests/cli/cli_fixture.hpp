// What the tests of the program share: a memcached, a directory, and the program's command line.
#pragma once

#include <gtest/gtest.h>
#include <sys/types.h>

#include <algorithm>
#include <fstream>
#include <nlohmann/json.hpp>
#include <sstream>
#include <string>
#include <vector>

#include "support/local_server.hpp"
#include "support/program.hpp"
#include "support/temporary_directory.hpp"

using Json = nlohmann::json;
using Words = std::vector<std::string>;

/// The program's command line. Its requests have a limit that suits a busy machine, unless `words`
/// have one.
inline Words command_line(const std::string& servers, const Words& words) {
  Words all{MEMCACHEDLOCK_PROGRAM, "--servers", servers};
  const auto command = std::find(words.begin(), words.end(), "--");
  if (std::find(words.begin(), command, "--request-timeout") == command) {
    all.insert(all.end(), {"--request-timeout", "1m"});
  }
  all.insert(all.end(), words.begin(), words.end());
  return all;
}

/// The same for a shell.
inline const std::string patient_program = MEMCACHEDLOCK_PROGRAM " --request-timeout 1m";

inline Ended run_at(const std::string& servers, const Words& words) {
  return Program(command_line(servers, words)).wait();
}

class Cli : public testing::Test {
 protected:
  Ended run(const Words& words) const { return run_at(server.address(), words); }
  Words line(const Words& words) const { return command_line(server.address(), words); }
  /// Null if the key is free.
  Json inspect(const std::string& key) const {
    return Json::parse(run({"inspect", key, "--json"}).output);
  }
  /// Waits until the key has a holder. The acquire may still be under way, and then writes its
  /// entry again if the test removes it. Such tests wait for the command's output instead.
  Json holder_of(const std::string& key) const {
    Json found;
    EXPECT_TRUE(eventually([&] { return !(found = inspect(key)).is_null(); }));
    return found;
  }
  bool becomes_free(const std::string& key) const {
    return eventually([&] { return run({"inspect", key}).status == 1; });
  }
  std::string file(const std::string& name) const { return directory.path() + '/' + name; }

  LocalServer server;
  const TemporaryDirectory directory;
};

/// A shell with job control on a terminal, where commands are typed.
class Terminal : public Cli {
 protected:
  Terminal()
      : shell({"bash", "--norc", "--noprofile", "-i"},
              {{"MEMCACHEDLOCK_SERVERS", server.address()},
               {"PS1", "$ "},
               {"P", patient_program},
               {"TERM", "xterm"}},
              Program::On::terminal) {
    shell.type("bind 'set enable-bracketed-paste off'; echo re''ady\n");
    EXPECT_TRUE(shell.says("ready"));
  }
  Program shell;
};

/// Returns what can be read of a file. A failed read must not throw, because a file in /proc fails
/// once its process has ended.
inline std::string content(const std::string& file) {
  std::ostringstream text;
  text << std::ifstream(file).rdbuf();
  return text.str();
}

/// Whether a process has not ended. Unlike for kill(), a zombie counts as ended, because process 1
/// of a container may never reap it.
inline bool is_running(pid_t process) {
  const std::string stat = content("/proc/" + std::to_string(process) + "/stat");
  return !stat.empty() && stat.find(") Z ") == std::string::npos;
}

inline bool is_one_line(const std::string& text) {
  return !text.empty() && text.find('\n') == text.size() - 1;
}

/// A shell command that waits until the file exists.
inline std::string wait_for(const std::string& file) {
  return "while [ ! -e " + file + " ]; do sleep 0.01; done";
}
