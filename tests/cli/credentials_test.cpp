// Certificates and passwords, as operators have them.
#include <fstream>
#include <sstream>
#include <string>

#include "cli/cli_fixture.hpp"
#include "support/certificates.hpp"
#include "support/contains.hpp"
#include "support/sasl_server.hpp"

namespace credentials_test {
namespace {

using Credentials = Cli;

TEST_F(Credentials, AKeyInPlaceOfASettingIsNotShown) {
  const Certificates certificates;
  const std::string key = content(certificates.file("client.key"));
  const std::string first_line = key.substr(key.find('\n') + 1, 64);
  const auto expect_refusal = [&](const Ended& ended) {
    EXPECT_EQ(ended.status, 64) << ended.errors;
    EXPECT_FALSE(contains(ended.errors + ended.output, first_line.substr(0, 20)));
  };
  for (const std::string& text : {key, first_line}) {
    for (const std::string name : {"_KEY", "_CERT", "_CA", ""})
      expect_refusal(Program(line({"list"}), {{"MEMCACHEDLOCK_TLS" + name, text}}).wait());
    expect_refusal(run({"list", "--tls-cert", certificates.file("client.pem"), "--tls-key", text}));
    expect_refusal(run({"list", "--sasl-user", "me", "--password-file", text}));
    expect_refusal(run({"list", "--password", text}));
    expect_refusal(run({"list", "--password=" + text}));
    expect_refusal(run({"list", "-p" + text}));
  }
  expect_refusal(run({"list", "--tls=" + key}));
  const std::string path = "/srv/deploy/applications/billing/releases/current/config/certs/ca.pem";
  EXPECT_TRUE(contains(run({"list", "--tls-ca", path}).errors, path));
  expect_refusal(run_at(key, {"list"}));
  Words unquoted{"list", "--tls-key"};
  std::istringstream words(key);
  for (std::string word; words >> word;) unquoted.push_back(word);
  expect_refusal(run(unquoted));
}

TEST_F(Credentials, TlsOffOverridesTheEnvironment) {
  const Words command = line({"--tls=off", "list"});
  EXPECT_EQ(Program(command, {{"MEMCACHEDLOCK_TLS", "on"}}).wait().status, 0);
  EXPECT_EQ(Program(command, {{"MEMCACHEDLOCK_TLS_CA", file("missing")}}).wait().status, 0);
}

TEST_F(Credentials, TlsStaysOnIfTheCommandLineAlsoEnablesIt) {
  for (const Words& words : {Words{"list"}, Words{"list", "--tls=off", "--tls"},
                             Words{"list", "--tls=off", "--tls-name=locks"},
                             Words{"list", "--tls-name=locks", "--tls=off"}}) {
    const Ended ended = Program(line(words), {{"MEMCACHEDLOCK_TLS_CA", file("missing")}}).wait();
    EXPECT_TRUE(contains(ended.errors, "cannot be used for TLS")) << words.back();
  }
}

TEST_F(Credentials, APasswordWorksWithOrWithoutTheMarksOfItsFile) {
  const auto expect_login = [&](const SaslServer& at, const std::string& text) {
    std::ofstream(file("password")) << text;
    const Ended by_file = run_at(at.address(), {"--sasl-user", SaslServer::user, "--password-file",
                                                file("password"), "inspect", "key"});
    EXPECT_EQ(by_file.status, 1) << by_file.errors;
    const Ended by_variable =
        Program(command_line(at.address(), {"inspect", "key"}),
                {{"MEMCACHEDLOCK_SASL_USER", SaslServer::user + std::string("\r")},
                 {"MEMCACHEDLOCK_PASSWORD", text}})
            .wait();
    EXPECT_EQ(by_variable.status, 1) << by_variable.errors;
  };
  const SaslServer usual;
  for (const char* const text : {"secret\n", "secret\r\n", "\ufeffsecret\r\n"})
    expect_login(usual, text);
  for (const char* const text : {"secret\r", "\ufeffsecret", " \"secret\" "})
    expect_login(SaslServer({}, "plain", text), text);
}

TEST_F(Credentials, AMissingSaslModuleIsNoWrongPassword) {
  const SaslServer with_login;
  const Ended ended =
      Program(
          command_line(with_login.address(), {"--sasl-user", SaslServer::user, "inspect", "key"}),
          {{"MEMCACHEDLOCK_PASSWORD", SaslServer::password}, {"SASL_PATH", directory.path()}})
          .wait();
  EXPECT_TRUE(contains(ended.errors, "libsasl2-modules"));
}

/// The server's certificate is from an intermediate authority, and that is all that the client
/// trusts.
class IssuingAuthority : public testing::Test {
 protected:
  void issue(int days) const {
    certificates.issue_authority("issuing", days);
    certificates.issue("server", "IP:127.0.0.1", "issuing", days);
    certificates.issue("client", "DNS:client", "ca", days);
  }
  [[nodiscard]] Ended run(Words words, const std::string& authority = "issuing.pem") const {
    auto arguments = certificates.arguments();
    arguments.emplace_back("-M");
    const LocalServer server(arguments);
    words.insert(words.begin(),
                 {"--tls-ca", certificates.file(authority), "--tls-cert",
                  certificates.file("client.pem"), "--tls-key", certificates.file("client.key")});
    return run_at(server.address(), words);
  }

  const Certificates certificates;
};

TEST_F(IssuingAuthority, SufficesButItsSiblingDoesNot) {
  issue(2);
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  certificates.issue_authority("sibling", 2);
  EXPECT_EQ(run({"run", "job", "--", "true"}, "sibling.pem").status, 78);
}

TEST_F(IssuingAuthority, DoctorWarnsTwoWeeksBeforeEachEnd) {
  issue(15);
  EXPECT_FALSE(contains(run({"doctor"}).output, "expires"));
  issue(13);
  const Ended ended = run({"doctor", "--fail-on-expiry"});
  EXPECT_EQ(ended.status, 1);
  for (const std::string whose : {"the server", "this client", "the CA /CN=issuing"})
    EXPECT_TRUE(contains(ended.output, "warning: the certificate of " + whose + " expires on 2"));
  EXPECT_TRUE(eventually([&] {  // a busy machine gets a warning about slow answers
    const Ended usual = run({"doctor"});
    return usual.status == 0 && contains(usual.output, "expires");
  }));
}

TEST_F(IssuingAuthority, DoctorKnowsTheChainOfTheClient) {
  issue(15);
  certificates.issue_authority("clients", 13);
  certificates.issue("client", "DNS:client", "clients", 15);
  std::ofstream(certificates.file("client.pem"), std::ios::app)
      << content(certificates.file("clients.pem"));
  EXPECT_TRUE(contains(run({"doctor", "--json"}).output, "the CA /CN=clients expires"));
}

}  // namespace
}  // namespace credentials_test
