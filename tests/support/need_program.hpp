// For tests that run a program which may not be installed.
#pragma once

#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <sstream>
#include <string>

/// `program` is an absolute path, or a name to look for in PATH.
inline bool is_installed(const std::string& program) {
  if (program.starts_with('/')) return access(program.c_str(), X_OK) == 0;
  const char* const path = std::getenv("PATH");
  std::istringstream folders(path != nullptr ? path : "/bin:/usr/bin");
  for (std::string folder; std::getline(folders, folder, ':');) {
    if (access(folder.append("/").append(program).c_str(), X_OK) == 0) return true;
  }
  return false;
}

/// Ends the test if `program` is missing: as failed with the variable CI, and otherwise as skipped.
/// Unlike GTEST_SKIP(), this also works in helpers and in the constructors of fixtures.
inline void need_program(const std::string& program) {
  if (is_installed(program)) return;

  const std::string message = program + " is not installed";
  [&] {
    const char* const ci = std::getenv("CI");
    if (ci != nullptr && *ci != '\0') FAIL() << message;
    GTEST_SKIP() << message;
  }();
  // GoogleTest takes this exception for a result that is already recorded.
  throw testing::AssertionException(
      {testing::TestPartResult::kSkip, __FILE__, __LINE__, message.c_str()});
}
