// For tests that run a program which may not be installed, or that need special rights.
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

/// Ends a test for which the machine lacks something: as failed with the variable CI, and otherwise
/// as skipped. Unlike GTEST_SKIP(), this also works in helpers and in the constructors of fixtures.
[[noreturn]] inline void skip_except_in_ci(const std::string& message) {
  [&] {
    const char* const ci = std::getenv("CI");
    if (ci != nullptr && *ci != '\0') FAIL() << message;
    GTEST_SKIP() << message;
  }();
  // GoogleTest takes this exception for a result that is already recorded.
  throw testing::AssertionException(
      {testing::TestPartResult::kSkip, __FILE__, __LINE__, message.c_str()});
}

/// Ends the test by skip_except_in_ci() if `program` is missing.
inline void need_program(const std::string& program) {
  if (!is_installed(program)) skip_except_in_ci(program + " is not installed");
}
