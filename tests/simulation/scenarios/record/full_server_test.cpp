// A full server with -M drops each `noreply` write without a response.
#include <functional>
#include <string>

#include "scenario.hpp"

namespace full_server_test {
namespace {

class FullServer : public testing::Test {
 protected:
  /// Returns the message of the ServerError that `call` throws.
  static std::string error_of(const std::function<void()>& call) {
    try {
      call();
    } catch (const mcl::ServerError& error) {
      return error.what();
    }
    return "no error";
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(FullServer, IsNamedByAFailedExtension) {
  mcl::Lock lock(client, "key");
  lock.lock();
  server.fill_memory();
  const std::string error = error_of([&] { (void)lock.extend(); });
  EXPECT_TRUE(error.contains("more memory (-m)")) << error;
}

TEST_F(FullServer, IsNamedByALostLease) {
  const auto work = [&] {
    server.fill_memory();
    sim::sleep(1min);
  };
  try {
    mcl::with_lock(client, "key", work)();
    ADD_FAILURE() << "the lease was kept";
  } catch (const mcl::LeaseLost& error) {
    EXPECT_TRUE(std::string(error.what()).contains("more memory (-m)")) << error.what();
  }
}

TEST_F(FullServer, IsNamedByAnAcquireThatCannotStoreItsToken) {
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "add" && key == "memcachedlock:key") server.fill_memory();
  };
  mcl::RLock lock(client, "key", {.owner = mcl::OwnerId::named("team")});
  const std::string error = error_of([&] { lock.lock(); });
  EXPECT_TRUE(error.contains("more memory (-m)")) << error;
}

}  // namespace
}  // namespace full_server_test
