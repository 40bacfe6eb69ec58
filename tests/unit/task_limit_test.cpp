#include "platform/task_limit.hpp"

#include <gtest/gtest.h>
#include <sys/resource.h>

#include <filesystem>
#include <fstream>
#include <random>

namespace task_limit_test {
namespace {

using memcachedlock::detail::task_limit;

class TaskLimit : public testing::Test {
 protected:
  void SetUp() override { ASSERT_NE(mkdtemp(root.data()), nullptr); }
  void TearDown() override { std::filesystem::remove_all(root); }

  void write(const std::string& name, const std::string& text) const {
    const std::filesystem::path path = root + name;
    std::filesystem::create_directories(path.parent_path());
    std::ofstream(path) << text;
  }

  std::string root = testing::TempDir() + "memcachedlock-groups-XXXXXX";
};

TEST_F(TaskLimit, IsTheLowestOfTheGroupsAroundTheProcess) {
  write("/proc/self/cgroup", "0::/pods/one:two/own\n");
  write("/sys/fs/cgroup/pods/pids.max", "90\n");
  write("/sys/fs/cgroup/pods/one:two/pids.max", "70\n");
  write("/sys/fs/cgroup/pods/one:two/own/pids.max", "max\n");
  write("/sys/fs/cgroup/pods/other/pids.max", "5\n");
  EXPECT_EQ(task_limit(root), 70U);
}

TEST_F(TaskLimit, IsFoundAtTheMountPointOfVersionOne) {
  write("/proc/self/cgroup", "7:cpu,cpuacct:/container\n3:pids:/container\n0::/\n");
  write("/sys/fs/cgroup/pids/pids.max", "60\n");
  EXPECT_EQ(task_limit(root), 60U);
}

TEST_F(TaskLimit, IsThatOfTheUserWhateverElseTheFilesSay) {
  rlimit before{};
  ASSERT_EQ(getrlimit(RLIMIT_NPROC, &before), 0);
  const rlimit low{50, before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NPROC, &low), 0);
  const std::vector<std::string> parts{"0:", ":", "/", "pids", "\n", "%s", std::string(3'000, 'x')};
  std::mt19937 random(1);
  for (int round = 0; round < 200; ++round) {
    std::string text = "0:";
    while (random() % 8 != 0) text += parts[random() % parts.size()];
    write("/proc/self/cgroup", text);
    EXPECT_EQ(task_limit(root), 50U) << text;
  }
  EXPECT_EQ(setrlimit(RLIMIT_NPROC, &before), 0);
}

}  // namespace
}  // namespace task_limit_test
