// This program has a static copy of OpenSSL, whereas SASL's SCRAM plugin loads the system's.
#include <dlfcn.h>
#include <gtest/gtest.h>
#include <openssl/crypto.h>
#include <unistd.h>

#include <cstdlib>
#include <functional>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace {

class SecondOpenSsl : public testing::Test {
 protected:
  enum Status { connected = 10, refused };

  void SetUp() override {
    if (!has_sasl()) GTEST_SKIP() << without_sasl;
  }

  /// Returns whether a child that authenticates both before and during exit() has this result.
  bool exits_with(Status expected, const std::function<void()>& prepare) const {
    static std::function<void()> at_exit;
    return ended_well(in_child([&]() -> bool {
      at_exit = [&] { _exit(authenticate() == expected ? 0 : 1); };
      std::atexit([] { at_exit(); });
      prepare();
      if (authenticate() != connected) return false;
      std::exit(1);
    }));
  }

 private:
  [[nodiscard]] Status authenticate() const try {
    memcachedlock::ClientOptions options;
    SaslServer::set_credentials(options);
    (void)memcachedlock::inspect(patient_client(server_.address(), options), "key");
    return connected;
  } catch (const memcachedlock::Unavailable&) {
    return refused;
  }

  SaslServer server_{{}, "scram-sha-256"};
};

TEST_F(SecondOpenSsl, StaysUsableDuringExit) {
  EXPECT_TRUE(exits_with(connected, [] {}));
}

TEST_F(SecondOpenSsl, CausesAnErrorIfAnotherLibraryShutsItDown) {
  EXPECT_TRUE(exits_with(refused, [] {
    void* const init = dlsym(dlopen("libcrypto.so.3", RTLD_LAZY), "OPENSSL_init_crypto");
    reinterpret_cast<decltype(&OPENSSL_init_crypto)>(init)(OPENSSL_INIT_ADD_ALL_DIGESTS, nullptr);
  }));
}

}  // namespace
