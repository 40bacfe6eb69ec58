// SaslServer: a memcached that asks for a login.
#pragma once

#include <cstdlib>
#include <fstream>
#include <optional>
#include <stdexcept>
#include <string>
#include <vector>

#include "memcachedlock/client_options.hpp"
#include "support/local_server.hpp"
#include "support/need_program.hpp"
#include "support/temporary_directory.hpp"

class SaslServer {
 public:
  static constexpr const char* user = "locker@local";
  static constexpr const char* password = "secret";

  static void set_credentials(memcachedlock::ClientOptions& options) {
    options.protocol = memcachedlock::Protocol::binary;
    options.sasl_user = user;
    options.sasl_password = password;
  }

  explicit SaslServer(std::vector<std::string> arguments = {}, const char* mechanism = "plain",
                      const std::string& its_password = password) {
    need_program("saslpasswd2");
    const std::string database = directory_.path() + "/sasldb";
    std::ofstream(directory_.path() + "/memcached.conf")
        << "mech_list: " << mechanism
        << "\npwcheck_method: auxprop\nauxprop_plugin: sasldb\nsasldb_path: " << database << "\n";
    const std::string command = "echo '" + its_password +
                                "' | saslpasswd2 -p -c -a memcached -u local -f " + database +
                                " locker";
    if (std::system(command.c_str()) != 0) throw std::runtime_error("saslpasswd2 failed");
    setenv("SASL_CONF_PATH", directory_.path().c_str(), 1);
    arguments.emplace_back("-S");
    server_.emplace(arguments);
    unsetenv("SASL_CONF_PATH");
  }
  [[nodiscard]] std::string address() const { return server_->address(); }
  [[nodiscard]] LocalServer& server() { return server_.value(); }

 private:
  const TemporaryDirectory directory_;
  std::optional<LocalServer> server_;
};
