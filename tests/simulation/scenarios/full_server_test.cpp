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

TEST_F(FullServer, IsNamedByAnAcquireThatCannotJoinTheRecord) {
  mcl::Lock reader(client, "key", {.mode = mcl::Mode::shared});
  reader.lock();
  server.fill_memory();
  sim::Process([&] {
    mcl::Lock second(mcl::MemcachedClient(server.address()), "key", {.mode = mcl::Mode::shared});
    const std::string error = error_of([&] { (void)second.try_lock_for(5s); });
    EXPECT_TRUE(error.contains("more memory (-m)")) << error;
  }).join();
}

}  // namespace
}  // namespace full_server_test
