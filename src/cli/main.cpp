// The program memcachedlock: distributed locks for shell scripts and cron jobs, and tools for
// operators. This file defines the command line and starts the chosen command.
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cstddef>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <iostream>
#include <limits>
#include <map>
#include <string>
#include <vector>

#include "cli/commands.hpp"
#include "cli/duration.hpp"
#include "cli/exit_status.hpp"
#include "cli/options.hpp"
#include "cli/report_errors.hpp"
#include "cli/run/child.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/version.hpp"

namespace {

using namespace memcachedlock;
using namespace memcachedlock::cli;

struct CommandLine {
  CommandLine();
  CommandLine(const CommandLine&) = delete;
  CommandLine& operator=(const CommandLine&) = delete;

  void add_common();
  void add_tls();
  void add_run();
  void add_wait(CLI::App& command);
  void add_mode(CLI::App& command);
  void add_lease(CLI::App& command);
  void add_loss(CLI::App& command);
  void add_others();
  void add_servers();
  void add_key(CLI::App& command, const std::string& text);
  /// Parses the command line. For `run`, the words after `--` are the command to execute. Throws
  /// CLI::ParseError and UsageError.
  void parse(std::vector<std::string> arguments);

  CLI::App app{"Distributed locks on memcached."};
  CommonOptions common;
  RunOptions run;
  ListOptions list;
  TopOptions top;
  MoveServersOptions move;
  std::string colour = "auto";
  std::string key;
  std::vector<std::string> also;
  std::string shell;
  bool yes = false;
  bool fails_on_expiry = false;
  std::function<int()> action;
};

/// Adds an option whose value is a duration, and passes the value to `set`.
void add_duration(CLI::App& app, const std::string& name, const std::string& text,
                  const std::function<void(milliseconds)>& set) {
  std::string names = name;
  std::replace(names.begin(), names.end(), ',', '/');
  const auto read = [names, set](const std::string& value) {
    if (const auto duration = parse_duration(value)) return set(*duration);
    throw UsageError(
        fmt::format("{}: \"{}\" is no duration; write it as 500ms, 30s, 5min, 1h30m or 1d, or as "
                    "seconds, up to 31 years",
                    names, value));
  };
  app.add_option_function<std::string>(name, read, text)->type_name("DURATION");
}

/// Adds an option that may be repeated, and passes each value to `add`. CLI11 would take "{}" for
/// an empty list if the option filled a vector.
CLI::Option* add_repeated(CLI::App& app, const std::string& name, const std::string& text,
                          const std::function<void(std::string)>& add) {
  return app.add_option(name)->description(text)->take_all()->each(add);
}

/// Hides a word from the syntax of CLI11, which reads "[a,b]" as a list, "[[xx]]" as "[x]", and
/// "++" as the end of a subcommand. The mark is a null byte, because no argument contains one.
void mark_as_text(std::string& word) {
  if (word.ends_with(']') || word == "++") word += '\0';
}

std::string unmarked(std::string text) {
  std::erase(text, '\0');
  return text;
}

/// Makes all options of `app` and its subcommands remove the mark of mark_as_text().
void unmark_values(CLI::App& app) {
  for (CLI::Option* const option : app.get_options()) option->transform(unmarked);
  for (CLI::App* const command : app.get_subcommands({})) unmark_values(*command);
}

/// Adds an option whose value is a decimal number. CLI11 would take 010 for 8.
CLI::Option* add_number(CLI::App& app, const std::string& name, int& number,
                        const std::string& text) {
  const auto without_leading_zeros = [](std::string value) {
    while (value.size() > 1 && value[0] == '0' && value[1] >= '0' && value[1] <= '9')
      value.erase(0, 1);
    return value;
  };
  return app.add_option(name, number, text)->transform(without_leading_zeros)->type_name("N");
}

/// Returns the name of the subcommand: the first word that is neither an option nor the value of a
/// common option. Returns an empty string if there is none.
std::string subcommand(const CLI::App& app, std::vector<std::string>::const_iterator begin,
                       std::vector<std::string>::const_iterator end) {
  for (auto at = begin; at != end; ++at) {
    if (!at->starts_with('-')) return *at;
    const CLI::Option* const option = app.get_option_no_throw(*at);
    const bool has_value = option != nullptr && option->get_items_expected_max() > 0;
    if (has_value && ++at == end) break;
  }
  return {};
}

CommandLine::CommandLine() {
  app.name("memcachedlock");
  app.set_version_flag("--version",
                       fmt::format("memcachedlock {}.{}.{}", MEMCACHEDLOCK_VERSION_MAJOR,
                                   MEMCACHEDLOCK_VERSION_MINOR, MEMCACHEDLOCK_VERSION_PATCH));
  app.require_subcommand(1);
  app.fallthrough();
  app.footer(
      "See memcachedlock(1). Durations are written as 500ms, 30s, 5min, 1h30m, 1d; a bare number "
      "is "
      "seconds.");
  add_common();
  add_tls();
  add_run();
  add_others();
  add_servers();
  unmark_values(app);
}

/// Adds the key, which can be given by its position or as `--key`. `--key` is for keys that begin
/// with a dash.
void CommandLine::add_key(CLI::App& command, const std::string& text) {
  command.add_option("KEY,--key", key, text)->required();
}

void CommandLine::add_common() {
  app.add_option("--servers", common.servers,
                 "server list, the same on all hosts: host:port, [::1]:port or /path/to.sock, "
                 "separated by commas (MEMCACHEDLOCK_SERVERS, or 127.0.0.1:11211)")
      ->type_name("LIST");
  app.add_option("--scope", common.scope,
                 "text in front of the key, to separate locks with the same key")
      ->type_name("TEXT");
  app.add_option("--prefix", common.prefix, "beginning of all names in memcached (memcachedlock:)")
      ->type_name("TEXT");
  app.add_option("--sasl-user", common.sasl_user,
                 "log in as this user, by the binary protocol (MEMCACHEDLOCK_SASL_USER)")
      ->type_name("NAME");
  app.add_option("--password-file", common.password_file,
                 "file whose first line is the password (MEMCACHEDLOCK_PASSWORD)")
      ->type_name("FILE");
  add_duration(app, "--request-timeout", "longest wait for a connection, and for an answer (1s)",
               [this](milliseconds limit) { common.request_timeout = limit; });
  app.add_flag("--json", common.json, "print JSON");
  app.add_option("--colour,--color", colour, "auto, always or never")
      ->check(CLI::IsMember({"auto", "always", "never"}))
      ->type_name("WHEN");
}

void CommandLine::add_tls() {
  app.add_flag("--tls", common.uses_tls,
               "speak TLS, as the options below imply (MEMCACHEDLOCK_TLS=on)");
  const auto add = [this](const char* name, std::string& value, const char* text,
                          const char* type) {
    // An empty value, as from a variable that is not set, must not leave TLS off.
    app.add_option(name, value, text)
        ->each([this](const std::string&) { common.uses_tls = true; })
        ->type_name(type);
  };
  add("--tls-ca", common.tls.ca_file,
      "authorities of the servers' certificates (MEMCACHEDLOCK_TLS_CA, or the system's)", "FILE");
  add("--tls-cert", common.tls.certificate_file,
      "this client's certificate (MEMCACHEDLOCK_TLS_CERT)", "FILE");
  add("--tls-key", common.tls.key_file, "the key of that certificate (MEMCACHEDLOCK_TLS_KEY)",
      "FILE");
  add("--tls-name", common.tls.server_name,
      "name in the servers' certificates (MEMCACHEDLOCK_TLS_NAME, or each server's host)", "NAME");
}

void CommandLine::add_run() {
  CLI::App& command = *app.add_subcommand(
      "run", "Run a command while a lock is held: run KEY [options] -- command args...");
  add_key(command, "name of the lock");
  command
      .add_option("--shell,--command,-c", shell,
                  "run this command by /bin/sh, instead of one after --")
      ->type_name("COMMAND");
  add_wait(command);
  add_mode(command);
  add_lease(command);
  add_loss(command);
  command
      .add_option_function<std::string>(
          "--kill-mode",
          [this](const std::string& mode) {
            if (mode == "mixed") run.kill_mode = KillMode::mixed;
          },
          "mixed passes signals on to the command alone, and not to its processes (control-group)")
      ->check(CLI::IsMember({"control-group", "mixed"}))
      ->type_name("MODE");
  command.add_flag("--no-fork,-F", run.in_place,
                   "replace this process by the command; another process keeps the lock");
  command.add_flag("--verbose", run.verbose,
                   "print who holds the lock, and how long the wait took");
  command.callback([this] {
    action = [this] {
      run.keys = {key};
      run.keys.insert(run.keys.end(), also.begin(), also.end());
      return cli::run(common, run);
    };
  });
}

void CommandLine::add_wait(CLI::App& command) {
  add_duration(command, "--wait,-w", "longest wait for the lock (no limit)",
               [this](milliseconds limit) { run.wait = limit; });
  command.add_flag_callback(
      "--no-wait,--nonblock,--nb,-n", [this] { run.wait = milliseconds(0); },
      "do not wait for the lock");
  add_number(command, "--conflict-exit-code,-E", run.conflict_status,
             "exit status if the lock is not acquired in time (1)")
      ->check(CLI::Range(0, 255));
  command.add_flag("--strict", run.strict,
                   "after a restart of memcached, wait until earlier leases have ended");
  command.add_flag(
      "--fair",
      [](std::int64_t) {
        std::fputs("memcachedlock: --fair has no effect: waits are fair by default\n", stderr);
      },
      "no effect: waits are fair by default");
}

/// Adds the options that say which keys to lock, and whether other processes may hold them too.
void CommandLine::add_mode(CLI::App& command) {
  CLI::Option* const others =
      add_repeated(command, "--also", "lock this key too; may be given several times",
                   [this](const std::string& other) { also.push_back(other); })
          ->type_name("KEY");
  CLI::Option* const shared =
      command.add_flag("--shared,-s", run.shared, "share the lock with others that share it");
  CLI::Option* const slots =
      add_number(command, "--slots", run.slots,
                 "number of processes that may hold the lock at the same time (1)")
          ->excludes(shared);
  command
      .add_flag("--majority", run.majority, "keep the lock on three servers, of which one may fail")
      ->excludes(slots)
      ->excludes(others);
  command
      .add_flag_callback(
          "--exclusive,-x,-e", [] {}, "hold the lock alone (default)")
      ->excludes(shared)
      ->excludes(slots);
}

/// Adds the options for the length of the lease, for how long the lock is held, and for its note.
void CommandLine::add_lease(CLI::App& command) {
  add_duration(command, "--lease,--timeout",
               "length of the lease: how long others wait if this host dies (30s)",
               [this](milliseconds lease) { run.lease = lease; });
  add_duration(command, "--max-hold", "longest time to hold the lock; then it is lost (no limit)",
               [this](milliseconds time) { run.max_hold = time; });
  add_duration(command, "--at-least", "minimum lock time, unless the command fails (0)",
               [this](milliseconds time) { run.at_least = time; });
  command.add_flag("--even-if-failed", run.even_if_failed,
                   "apply --at-least to a failed command too");
  command.add_option("--note", run.note, "text about the holder that inspect, list and top show")
      ->type_name("TEXT");
}

void CommandLine::add_loss(CLI::App& command) {
  static const std::map<std::string, OnLost> ways{
      {"term", OnLost::terminate}, {"kill", OnLost::kill}, {"ignore", OnLost::ignore}};
  command
      .add_option_function<std::string>(
          "--on-lost", [this](const std::string& way) { run.on_lost = ways.at(way); },
          "what to do to the command if the lock is lost: term, kill or ignore (term)")
      ->check(CLI::IsMember({"term", "kill", "ignore"}))
      ->type_name("WAY");
  add_duration(command, "--grace", "time between SIGTERM and SIGKILL if the lock is lost (10s)",
               [this](milliseconds grace) { run.grace = grace; });
}

void CommandLine::add_others() {
  const auto add = [this](const char* name, const char* text, std::function<int()> what) {
    CLI::App* command = app.add_subcommand(name, text);
    command->callback([this, what = std::move(what)] { action = what; });
    return command;
  };
  CLI::App* one = add("inspect", "Show the holder of a lock and its queue",
                      [this] { return inspect_lock(common, key); });
  add_key(*one, "name of the lock");
  CLI::App* all = add("list", "Show all locks", [this] { return cli::list(common, list); });
  all->add_flag("--names", list.names, "print only the keys, one a line");
  add_duration(*all, "--within", "longest time for all servers together (1m)",
               [this](milliseconds time) { list.within = time; });
  CLI::App* live = add("top", "Show all locks, live, with queues and rates; q ends it",
                       [this] { return cli::top(common, top); });
  add_duration(*live, "--interval,-d", "time between two updates (1s)",
               [this](milliseconds time) { top.interval = time; });
  add_number(*live, "--count,-n", top.count, "number of updates (no limit)")
      ->check(CLI::Range(1, std::numeric_limits<int>::max()));
  CLI::App* breaking = add("break", "Free a lock whose holder is gone or stuck",
                           [this] { return cli::break_lock(common, key, yes); });
  add_key(*breaking, "name of the lock");
  breaking->add_flag("--yes,-y", yes, "do not ask");
  add("doctor", "Check whether the servers are fit for locks",
      [this] { return doctor(common, fails_on_expiry); })
      ->add_flag("--fail-on-expiry", fails_on_expiry,
                 "exit with 1 if a certificate ends within two weeks");
}

void CommandLine::add_servers() {
  CLI::App& servers = *app.add_subcommand("servers", "Show or change the server list");
  servers.require_subcommand(1);
  servers.fallthrough();
  servers.add_subcommand("show", "Show the server list that each server knows")->callback([this] {
    action = [this] { return cli::show_servers(common); };
  });
  CLI::App& command =
      *servers.add_subcommand("move", "Make all clients use another server list, while they work");
  command.add_option("--to", move.to, "the new list, as --servers takes it")
      ->required()
      ->type_name("LIST");
  add_duration(command, "--wait", "time to wait instead of the longest lease in use (at least 2s)",
               [this](milliseconds time) { move.move.wait = time; });
  add_repeated(command, "--gone", "a server of the old list that has failed for good",
               [this](const std::string& servers_gone) {
                 for (const ServerAddress& server : parse_servers(servers_gone)) {
                   move.move.gone.push_back(server);
                 }
               })
      ->allow_extra_args()
      ->type_name("HOST:PORT");
  CLI::Option* const begin = command.add_flag_callback(
      "--begin", [this] { move.move.part = MoveOptions::Part::begin; },
      "only make both lists known, so that clients with either may start");
  command
      .add_flag_callback(
          "--finish", [this] { move.move.part = MoveOptions::Part::finish; },
          "do the rest of a move after --begin")
      ->excludes(begin);
  command.add_flag("--yes,-y", move.yes, "do not ask");
  command.callback([this] { action = [this] { return cli::move_servers(common, move); }; });
}

void CommandLine::parse(std::vector<std::string> arguments) {
  const auto end = std::find(arguments.begin(), arguments.end(), "--");
  const bool runs = end != arguments.end() && subcommand(app, arguments.begin(), end) == "run";
  if (runs) {
    run.command.assign(end + 1, arguments.end());
    arguments.erase(end, arguments.end());
  }
  // CLI11 takes the next argument as the value of `--option=`. So pass the empty value as an
  // argument of its own.
  for (std::size_t at = 0; at < arguments.size() && arguments[at] != "--"; ++at) {
    std::string& word = arguments[at];
    if (!word.starts_with("--") || word.find('=') != word.size() - 1) continue;
    word.pop_back();
    arguments.emplace(arguments.begin() + static_cast<std::ptrdiff_t>(at) + 1);
  }
  std::for_each(arguments.begin(), arguments.end(), mark_as_text);
  std::reverse(arguments.begin(), arguments.end());  // CLI11 expects the last one first
  app.parse(arguments);
  common.colour = colour == "always" || (colour == "auto" && isatty(STDOUT_FILENO) != 0 &&
                                         std::getenv("NO_COLOR") == nullptr);
  if (!app.got_subcommand("run")) return;
  if (!shell.empty()) {
    if (!run.command.empty()) throw UsageError("give --shell or a command after --, not both");
    run.command = {"/bin/sh", "-c", shell};
  }
  if (run.command.empty()) {
    throw UsageError("no command: memcachedlock run KEY [options] -- command args...");
  }
}

/// Returns the words up to the first option, without its value. The rest may be a secret, as in
/// `--password x`, `-px`, or the text of a key that the shell has split.
std::string up_to_first_option(const std::vector<std::string>& words) {
  std::vector<std::string> shown;
  for (const std::string& word : words) {
    const bool is_short = word.starts_with('-') && !word.starts_with("--");
    shown.push_back(word.substr(0, is_short ? 2 : word.find_first_of("=\n")));
    if (word.starts_with('-') || word.ends_with("--")) break;
  }
  return fmt::format("{}", fmt::join(shown, " "));
}

constexpr const char* dash_advice = "; a key that begins with - is given as --key=-NAME";

bool is_option(const std::string& word) { return word.starts_with('-'); }

std::string explain_missing_command(const CommandLine& line,
                                    const std::vector<std::string>& arguments,
                                    const std::vector<std::string>& extra) {
  const std::string word = subcommand(line.app, arguments.begin(), arguments.end());
  constexpr const char* all = "run, inspect, list, top, break, doctor, servers";
  if (!extra.empty() && is_option(extra.front()))
    return fmt::format("a command must come before {}: {}", up_to_first_option(extra), all);
  if (word.empty()) return fmt::format("a command is missing: {}", all);
  return fmt::format("unknown command \"{}\"; the commands are: {}", word, all);
}

std::string explain_extra_arguments(const CommandLine& line,
                                    const std::vector<std::string>& extra) {
  const bool any_option = std::any_of(extra.begin(), extra.end(), is_option);
  const char* advice = any_option ? dash_advice : "";
  if (line.app.got_subcommand("run")) {
    const bool has_command = !line.run.command.empty();
    advice = has_command && any_option ? "; run has no such option" : "; put the command after --";
  }
  return fmt::format("unexpected arguments: {}{}", up_to_first_option(extra), advice);
}

/// Explains a parse error: what is wrong, and what to write instead.
std::string explain(const CommandLine& line, const CLI::ParseError& error,
                    const std::vector<std::string>& arguments) {
  if (dynamic_cast<const CLI::ArgumentMismatch*>(&error) != nullptr) return error.what();

  const std::vector<std::string> extra = line.app.remaining(/*recurse=*/true);
  if (up_to_first_option(extra) == "--password")
    return "other users could read --password: give --password-file, or set MEMCACHEDLOCK_PASSWORD";
  if (line.app.get_subcommands().empty()) return explain_missing_command(line, arguments, extra);
  if (dynamic_cast<const CLI::ExtrasError*>(&error) != nullptr)
    return explain_extra_arguments(line, extra);

  std::string text = error.what();
  const bool is_missing = dynamic_cast<const CLI::RequiredError*>(&error) != nullptr;
  if (is_missing && text.starts_with("--key")) return std::string("KEY is required") + dash_advice;
  if (is_missing && text.starts_with("--to")) return "servers move needs the new list: --to LIST";
  if (is_missing && line.app.got_subcommand("servers"))
    return "servers needs a command: show or move";
  return text;
}

int act(const std::vector<std::string>& arguments) {
  CommandLine line;
  try {
    line.parse(arguments);
  } catch (const CLI::Success& wish) {  // --help, --version
    const int result = line.app.exit(wish);
    if (!std::cout.flush()) throw OutputError("standard output takes no more");
    return result;
  } catch (const CLI::ParseError& error) {
    return report_failure(
        status::usage, unmarked(explain(line, error, arguments)) + " (see memcachedlock --help)");
  }
  const int result = line.action();
  print_now("");
  return result;
}

}  // namespace

int main(int argc, char** argv) {
  open_standard_streams();
  Child::note_arguments(argc, argv);
  return cli::report_errors([&] { return act({argv + 1, argv + argc}); });
}
