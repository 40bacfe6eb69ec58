// `servers show` and `servers move`, and clients that disagree about the list.
#include <gtest/gtest.h>
#include <unistd.h>

#include <csignal>
#include <fstream>
#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/fill_until_eviction.hpp"

namespace servers_test {
namespace {

namespace mcl = memcachedlock;

TEST_F(Cli, ALongMoveNamesTheOptionThatShortensIt) {
  ASSERT_EQ(run({"run", "job", "--lease", "6h", "--", "true"}).status, 0);
  const LocalServer other;
  const auto output_with = [&](Words words) {
    words.insert(words.begin(), {"servers", "move", "--to", other.address(), "--yes"});
    Program move(line(words), {}, Program::On::terminal);
    EXPECT_TRUE(move.says("step 2 of 3"));
    return move.output();
  };
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "--wait", output_with({}));
  EXPECT_PRED_FORMAT2(testing::IsNotSubstring, "--wait", output_with({"--wait", "1h"}));
}

class CliList : public Cli {
 protected:
  LocalServer second;
  const std::string both = server.address() + "," + second.address();
};

TEST_F(CliList, AnotherServerListIsAnError) {
  EXPECT_EQ(run_at(both, {"run", "job", "--", "true"}).status, 0);
  for (const Words& words : {Words{"run", "job", "--", "touch", file("ran")},
                             Words{"run", "job", "--no-wait", "--", "touch", file("ran")},
                             Words{"inspect", "job"}, Words{"list"}, Words{"list", "--json"}}) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 76) << words[0];
    EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
    EXPECT_NE(ended.errors.find(second.address()), std::string::npos) << ended.errors;
    EXPECT_EQ(ended.errors.find("servers move"), std::string::npos) << ended.errors;
  }
  EXPECT_EQ(content(file("ran")), "");
  EXPECT_EQ(access(file("ran").c_str(), F_OK), -1);
  const Ended doctor = run({"doctor"});
  EXPECT_EQ(doctor.status, 2);
  EXPECT_NE(doctor.output.find("server list "), std::string::npos) << doctor.output;
  EXPECT_EQ(doctor.output.find("servers move"), std::string::npos) << doctor.output;
  EXPECT_NE(run({"top", "--count", "1"}).output.find("is used with"), std::string::npos);
}

TEST_F(CliList, AddingAServer) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  EXPECT_NE(run({"servers", "show"}).output.find("all clients use " + server.address()),
            std::string::npos);
  const Ended asked = run({"servers", "move", "--to", both});
  EXPECT_EQ(asked.status, 64) << asked.errors;

  const Ended begun = run({"servers", "move", "--to", both, "--begin", "-y"});
  EXPECT_EQ(begun.status, 0) << begun.errors;
  const Ended shown = run({"servers", "show"});
  EXPECT_NE(shown.output.find("moving from " + server.address()), std::string::npos)
      << shown.output;
  for (const std::string& list : {server.address(), both}) {
    EXPECT_EQ(run_at(list, {"run", "job", "--", "true"}).status, 0);
  }
  std::string moving;  // a key whose home server changes
  for (int i = 0; moving.empty(); ++i) {
    const std::string name = "k" + std::to_string(i);
    if (mcl::MemcachedClient(both).server_of(name).to_string() == second.address()) moving = name;
  }
  Program holder(line({"run", moving, "--lease", "6s", "--shell", wait_for(file("end"))}));
  EXPECT_EQ(holder_of(moving)["moves_to"], second.address());
  for (const Words& words : {Words{"list"}, Words{"top", "--count", "1"}}) {
    const std::string table = run(words).output;
    EXPECT_NE(table.find("MOVES TO\n"), std::string::npos) << table;
    EXPECT_NE(table.find("  " + second.address() + "\n"), std::string::npos) << table;
  }
  const std::string in_force = server.address() + " > ";
  EXPECT_NE(run({"doctor"}).output.find(in_force), std::string::npos);

  const Ended moved = run({"servers", "move", "--to", both, "--yes", "--wait", "3s"});
  EXPECT_EQ(moved.status, 0) << moved.errors;
  EXPECT_NE(moved.errors.find("waiting for leases"), std::string::npos) << moved.errors;
  EXPECT_NE(moved.output.find("all clients use " + both), std::string::npos) << moved.output;
  EXPECT_EQ(run_at(both, {"run", moving, "--no-wait", "--", "true"}).status, 1);  // still held
  std::ofstream(file("end")) << "now";
  EXPECT_EQ(holder.wait().status, 0);
  EXPECT_EQ(run_at(both, {"run", moving, "--no-wait", "--", "true"}).status, 0);

  const Ended again = run({"servers", "move", "--to", both, "--yes", "--json"});
  EXPECT_EQ(again.status, 0);
  EXPECT_EQ(Json::parse(again.output)["result"], "already");
  const Json all = Json::parse(run_at(both, {"servers", "show", "--json"}).output);
  ASSERT_EQ(all.size(), 2U);
  EXPECT_EQ(all[0]["state"], "in use");
  EXPECT_EQ(all[0]["list"], all[1]["list"]);
}

TEST_F(CliList, AMoveAsksOnATerminalAndWhatDoesNotDoIsRefused) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  Program program(line({"servers", "move", "--to", both}), {}, Program::On::terminal);
  EXPECT_TRUE(program.says("[y/N]")) << program.output();
  program.type("n\n");
  EXPECT_EQ(program.wait().status, 1);
  EXPECT_EQ(second.get("memcachedlock:^server"), "");

  second.stop();
  const Ended refused = run({"servers", "move", "--to", both, "--yes"});
  EXPECT_EQ(refused.status, 69);
  EXPECT_NE(refused.errors.find(second.address()), std::string::npos) << refused.errors;
  EXPECT_EQ(refused.errors.rfind("memcachedlock: "), 0U) << refused.errors;
  const Ended nonsense = run({"servers", "move", "--to", "a:0", "--yes"});
  EXPECT_EQ(nonsense.status, 64);
  EXPECT_EQ(run({"servers", "move", "--to", both, "--begin", "--finish", "-y"}).status, 64);
  EXPECT_EQ(run({"servers"}).status, 64);
}

TEST_F(CliList, AMoveThatWasKilledGoesOn) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  Program program(line({"servers", "move", "--to", both, "--yes"}));
  EXPECT_TRUE(eventually(
      [&] { return second.get("memcachedlock:^server").find('>') != std::string::npos; }));
  program.signal(SIGKILL);
  EXPECT_EQ(program.wait().status, 128 + SIGKILL);
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  EXPECT_EQ(run({"servers", "move", "--to", both, "--yes", "--wait", "2s"}).status, 0);
  EXPECT_EQ(run_at(both, {"run", "job", "--", "true"}).status, 0);
}

TEST_F(CliList, DoctorWarnsOfWhatIsAnotherServerOnEachHost) {
  // The doctor takes this form of the loopback's address for a remote one.
  // The second form stands for a name that resolves to loopback only on this host.
  for (const std::string host : {"[::ffff:127.0.0.1]:", "2130706433:"}) {
    const std::string remote = host + std::to_string(second.port());
    const Ended doctor = run_at(server.address() + "," + remote, {"doctor"});
    EXPECT_TRUE(doctor.output.contains(server.address() + " refers to a different server on each"))
        << doctor.output;
  }
}

TEST_F(Cli, AServerThatHasEvictedItemsCanBeLeftButIsNoTarget) {
  const LocalServer evicting({"-m", "8", "-I", "512k"});
  fill_until_eviction(evicting);

  const Ended refused = run({"servers", "move", "--to", evicting.address(), "--yes"});
  EXPECT_EQ(refused.status, 78);
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "has evicted items", refused.errors);
  EXPECT_EQ(evicting.get("memcachedlock:^server"), "");

  const Ended left =
      run_at(evicting.address(), {"servers", "move", "--to", server.address(), "--wait=2s", "-y"});
  EXPECT_EQ(left.status, 0) << left.errors;
}

}  // namespace
}  // namespace servers_test
