// Certificates for tests with TLS, and a memcached that uses them.
#pragma once

#include <cstdlib>
#include <stdexcept>
#include <string>
#include <vector>

#include "memcachedlock/client_options.hpp"
#include "support/need_program.hpp"
#include "support/temporary_directory.hpp"

/// Has the authorities `ca` and `other-ca`. The first has signed `server`, for 127.0.0.1, and
/// `client`.
class Certificates {
 public:
  Certificates() {
    for (const std::string name : {"ca", "other-ca"})
      run("req -x509 -days 30 " + new_key(name) + " -out " + name + ".pem");
    issue("server", "IP:127.0.0.1");
    issue("client", "DNS:client");
  }

  /// Makes NAME.pem and NAME.key, or replaces them. With `days` of 0, it has expired a second
  /// later.
  void issue(const std::string& name, const std::string& names, const std::string& authority = "ca",
             int days = 2) const {
    sign(name, "subjectAltName=" + names, authority, days);
  }
  /// Makes an intermediate authority.
  void issue_authority(const std::string& name, int days, const std::string& root = "ca") const {
    sign(name, "basicConstraints=critical,CA:TRUE", root, days);
  }

  [[nodiscard]] std::string file(const std::string& name) const {
    return directory_.path() + "/" + name;
  }
  [[nodiscard]] memcachedlock::TlsOptions of_client() const {
    return {file("ca.pem"), file("client.pem"), file("client.key")};
  }
  /// The arguments of a memcached that wants a certificate of its clients.
  [[nodiscard]] std::vector<std::string> arguments(const std::string& name = "server") const {
    return {"-Z", "-o",
            "ssl_chain_cert=" + file(name + ".pem") + ",ssl_key=" + file(name + ".key") +
                ",ssl_ca_cert=" + file("ca.pem") + ",ssl_verify_mode=2"};
  }

 private:
  static std::string new_key(const std::string& name) {
    return "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=" + name + " -keyout " +
           name + ".key";
  }
  void sign(const std::string& name, const std::string& extension, const std::string& authority,
            int days) const {
    run("req -new " + new_key(name) + " -addext " + extension + " -out request");
    run("x509 -req -in request -copy_extensions copy -days " + std::to_string(days) + " -CA " +
        authority + ".pem -CAkey " + authority + ".key -out " + name + ".pem");
  }
  void run(const std::string& arguments) const {
    const std::string command =
        "cd '" + directory_.path() + "' && openssl " + arguments + " 2>log || ! cat log";
    need_program("openssl");
    if (std::system(command.c_str()) != 0) throw std::runtime_error(command + " failed");
  }

  const TemporaryDirectory directory_;
};
