// How the program reads its arguments: durations, and text that must stay text.
#include <array>
#include <chrono>
#include <random>
#include <string>
#include <utility>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/detail/duration.hpp"

namespace arguments_test {

using namespace std::chrono_literals;
using memcachedlock::detail::parse_duration;
using std::chrono::milliseconds;

TEST(Duration, IsReadAsPeopleWriteIt) {
  const std::vector<std::pair<std::string, milliseconds>> cases{
      {"0", 0s},           {"90", 90s},
      {".5", 500ms},       {"5.", 5s},
      {"010", 10s},        {"500ms", 500ms},
      {"0.1ms", 1ms},      {"30sec", 30s},
      {"30 s", 30s},       {" 30s\r\n", 30s},
      {"5min", 5min},      {"1.5h", 90min},
      {"1h30m", 90min},    {"1 hour 30 minutes", 90min},
      {"1m1ms", 60'001ms}, {"1d", 24h},
      {"2w", 336h}};
  for (const auto& [text, duration] : cases) EXPECT_EQ(parse_duration(text), duration) << text;
}

TEST(Duration, IsRefusedIfItIsUnclear) {
  for (const char* text : {"",     " ",   ".",   "s",     "1h30", "1 30s",  "1M",
                           "1y",   "-1s", "+1s", "1h-5m", "1,5s", "1.2.3s", "1e3",
                           "0x10", "inf", "nan", "1:30",  "1m s", "12000d", "6000d6000d"}) {
    EXPECT_FALSE(parse_duration(text)) << text;
  }
  EXPECT_FALSE(parse_duration(std::string(1'000, '9')));
}

TEST(Duration, IsTheSumOfItsParts) {
  const std::array<std::pair<const char*, milliseconds>, 7> units{
      {{"ms", 1ms}, {"s", 1s}, {"sec", 1s}, {"m", 1min}, {"min", 1min}, {"h", 1h}, {"d", 24h}}};
  for (unsigned seed = 0; seed < 2'000; ++seed) {
    std::mt19937 random(seed);
    const auto blanks = [&] { return std::string(random() % 3, ' '); };
    std::string text;
    milliseconds sum{0};
    for (auto parts = 1 + random() % 4; parts > 0; --parts) {
      const auto& [name, length] = units.at(random() % units.size());
      const int number = static_cast<int>(random() % 1'000);
      text += blanks() + std::to_string(number);
      text += blanks() + name;
      sum += number * length;
    }
    ASSERT_EQ(parse_duration(text), sum) << text;
    ASSERT_FALSE(parse_duration(text + '1')) << text;
  }
}

using Arguments = Cli;

TEST_F(Arguments, ADurationMayHaveSeveralParts) {
  const Ended ended =
      run({"run", "job", "--wait", "5min", "--lease", "1h30m", "--max-hold", "1d", "--shell",
           patient_program + " --servers " + server.address() + " --json inspect job"});
  ASSERT_EQ(ended.status, 0) << ended.errors;
  EXPECT_EQ(Json::parse(ended.output)["timeout_ms"], 5'400'000);
}

TEST_F(Arguments, AWrongDurationNamesItsOption) {
  for (Words words : std::vector<Words>{{"run", "job", "--wait"},
                                        {"run", "job", "-w"},
                                        {"run", "job", "--lease"},
                                        {"run", "job", "--lease"},
                                        {"run", "job", "--max-hold"},
                                        {"run", "job", "--at-least"},
                                        {"run", "job", "--grace"},
                                        {"list", "--within"},
                                        {"list", "--request-timeout"},
                                        {"top", "--interval"},
                                        {"servers", "move", "--to", server.address(), "--wait"}}) {
    const std::string option = words.back();
    words.emplace_back("soon");
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 64);
    EXPECT_NE(ended.errors.find(option), std::string::npos) << ended.errors;
    EXPECT_NE(ended.errors.find("\"soon\" is not a valid duration"), std::string::npos)
        << ended.errors;
  }
}

// Some versions of CLI11 give these words a meaning.
TEST_F(Arguments, AKeyIsTakenAsItIsWritten) {
  for (const std::string key :
       {"[x]", "[a,b]", "[]", "[[]]", "[[xx]]", "{}", "%%", "++", "'x'", "list"}) {
    for (Words words : {Words{"run", key}, Words{"run", "other", "--also", key},
                        Words{"run", "other", "--also=" + key}}) {
      words.emplace_back("--");
      for (const std::string& word : line({"list", "--names"})) words.push_back(word);
      const Ended ended = run(words);
      EXPECT_NE(('\n' + ended.output).find('\n' + key + '\n'), std::string::npos)
          << key << ": " << ended.output << ended.errors;
    }
  }
}

TEST_F(Arguments, AServerThatIsGoneKeepsItsBrackets) {
  const Ended ended =
      run({"servers", "move", "--to", server.address(), "--wait", "2s", "--yes", "--gone", "[]"});
  EXPECT_EQ(ended.status, 64);
  EXPECT_NE(ended.errors.find("remove the brackets"), std::string::npos) << ended.errors;
}

TEST_F(Arguments, AJobsHelpOptionDoesNotSkipTheJobSilently) {
  for (const Words& options : std::vector<Words>{
           {"-h", "db1"}, {"-hdb1"}, {"-sh", "/srv"}, {"--help"}, {"--version", "4"}}) {
    Words words{"run", "nightly", "-n", "backup"};
    words.insert(words.end(), options.begin(), options.end());
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 64) << options.front();
    EXPECT_NE(ended.errors.find("put the command after --"), std::string::npos) << ended.errors;
  }
  EXPECT_EQ(run({"run", "nightly", "-c", "df", "-h"}).status, 64);
  for (const Words& words : std::vector<Words>{{"run", "-h"},
                                               {"run", "nightly", "--unknown", "--help"},
                                               {"run", "nightly", "--version"},
                                               {"inspect", "a", "b", "-h"}})
    EXPECT_EQ(run(words).status, 0) << words.back();
}

TEST_F(Arguments, AnErrorShowsAWordAsItIsWritten) {
  const Ended ended = run({"inspect", "job", "[x]", "y"});
  EXPECT_NE(ended.errors.find("unexpected arguments: [x] y"), std::string::npos) << ended.errors;
}

}  // namespace arguments_test
