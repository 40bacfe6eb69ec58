// The values of MEMCACHEDLOCK_NOTIFY.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <string>

#include "net/notification_socket.hpp"

namespace notify_setting_test {
namespace {

class NotifySetting : public testing::Test {
 protected:
  NotifySetting() { testing::internal::CaptureStderr(); }
  ~NotifySetting() override { unsetenv("MEMCACHEDLOCK_NOTIFY"); }
  static bool is_disabled(const std::string& value) {
    setenv("MEMCACHEDLOCK_NOTIFY", value.c_str(), 1);
    return memcachedlock::detail::NotificationSocket().is_disabled();
  }
  static std::string warnings() { return testing::internal::GetCapturedStderr(); }
};

TEST_F(NotifySetting, TheUsualSpellingsWork) {
  for (const char* value : {"off", "OFF", "False", "0", "no", "off\r", " \"off\" ", "disabled"}) {
    EXPECT_TRUE(is_disabled(value)) << value;
  }
  for (const char* value : {"", "on", "ON", "true", "1", "Yes", "on\r", "'on'"}) {
    EXPECT_FALSE(is_disabled(value)) << value;
  }
  EXPECT_EQ(warnings(), "");
}

TEST_F(NotifySetting, AnUnknownValueIsOffWithOneWarning) {
  EXPECT_TRUE(is_disabled("of\nf"));
  EXPECT_TRUE(is_disabled("2"));
  const std::string written = warnings();
  EXPECT_NE(written.find("MEMCACHEDLOCK_NOTIFY is \"of\\x0af\""), std::string::npos) << written;
  EXPECT_EQ(std::count(written.begin(), written.end(), '\n'), 1) << written;
}

}  // namespace
}  // namespace notify_setting_test
