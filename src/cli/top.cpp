// The `top` subcommand, which shows a live view of the locks on all servers.
#include <fmt/format.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <csignal>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "cli/commands.hpp"
#include "cli/each_server.hpp"
#include "cli/exit_status.hpp"
#include "cli/scope.hpp"
#include "cli/show.hpp"
#include "cli/signals.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/diagnosis.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

namespace {

using Clock = std::chrono::steady_clock;

/// A full-screen view that puts the terminal in noncanonical mode, so that key presses arrive
/// without Enter. The destructor restores the terminal. A background process draws nothing, because
/// changing the terminal settings would stop it with SIGTTOU.
class Screen {
 public:
  Screen() = default;
  ~Screen() { leave(); }
  Screen(const Screen&) = delete;
  Screen& operator=(const Screen&) = delete;

  /// Restores the terminal for the shell and suspends this process, as Ctrl-Z does.
  void stop() {
    leave();
    suspend_self();
  }

  /// Returns whether this process is in the foreground and may use the terminal. Also returns true
  /// if standard input is not the controlling terminal or has been hung up. After a hangup, the
  /// next write fails.
  static bool is_ours() {
    const pid_t front = tcgetpgrp(STDIN_FILENO);
    return front < 0 || front == getpgrp();
  }

  /// Shows as much of the text as fits on the screen.
  void show(const std::string& text) {
    if (!is_ours()) return;
    if (!before_) enter();
    winsize size{};
    const bool known = ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row > 0;
    const std::size_t rows = known ? size.ws_row : 24;
    const std::size_t columns = known && size.ws_col > 0 ? size.ws_col : 80;
    std::string screen = "\x1b[H";
    std::size_t row = 0;
    for (std::size_t start = 0; start < text.size() && row + 1 < rows; ++row) {
      const auto end = text.find('\n', start);
      screen += cut(text.substr(start, end - start), columns) + "\x1b[K\n";
      start = end + 1;
    }
    print_and_flush(screen + "\x1b[J");
  }

 private:
  void enter() {
    termios now{};
    tcgetattr(STDIN_FILENO, &now);
    before_ = now;
    now.c_lflag &= ~static_cast<tcflag_t>(ICANON | ECHO);
    tcsetattr(STDIN_FILENO, TCSANOW, &now);
    print_and_flush("\x1b[?1049h\x1b[?25l");
  }

  void leave() noexcept {
    if (!before_ || !is_ours()) return;
    tcsetattr(STDIN_FILENO, TCSANOW, &*before_);
    before_.reset();
    try {
      print_and_flush("\x1b[?25h\x1b[?1049l");
    } catch (const OutputError&) {
      // The terminal has been hung up, so there is nothing to restore.
    }
  }

  /// Truncates a line to `columns` characters. Color escape codes have no width, and a multibyte
  /// UTF-8 character counts as one column.
  static std::string cut(const std::string& line, std::size_t columns) {
    std::string result;
    std::size_t width = 0;
    for (std::size_t at = 0; at < line.size(); ++at) {
      if (line[at] == '\x1b') {
        const auto end = line.find('m', at);
        if (end == std::string::npos) break;
        result += line.substr(at, end - at + 1);
        at = end;
      } else {
        const bool begins = (static_cast<unsigned char>(line[at]) & 0xc0U) != 0x80;
        if (begins) ++width;
        if (width <= columns) result += line[at];
      }
    }
    return result;
  }

  std::optional<termios> before_;  // terminal settings to restore; empty while nothing is shown
};

// The timeout for listing the locks of one server. It is short because key presses and signals are
// handled only after all servers have been queried.
constexpr milliseconds max_listing{2'000};

struct ServerSample {
  std::string name;
  std::string error;
  std::vector<LockStatus> locks;
  std::optional<Traffic> traffic;
  std::map<std::string, double> rates;  // per second; empty until there are two samples
};

ServerSample sample_of(const MemcachedClient& client, const ServerAddress& server) {
  ServerSample sample;
  sample.name = server.to_string();
  try {
    sample.locks = list_locks(client, server, max_listing);
    sample.traffic = traffic(client, server);
  } catch (const Error& error) {
    sample.error = error_message(error);
  }
  return sample;
}

class Observation {
 public:
  explicit Observation(const CommonOptions& common)
      : client_(common.connect()), scope_(client_, common.scope) {}

  void update() {
    const auto now = Clock::now();
    const auto query = [&](const ServerAddress& server) { return sample_of(client_, server); };
    for (auto& response : query_each_server(client_, milliseconds::max(), query)) {
      ServerSample fresh = response.get();
      std::erase_if(fresh.locks, [&](const LockStatus& lock) { return !scope_.has(lock); });
      ServerSample& sample = samples_[fresh.name];
      if (sample.traffic && fresh.traffic && !has_restarted(*sample.traffic, *fresh.traffic)) {
        fresh.rates = rates(*sample.traffic, *fresh.traffic, now - updated_at_);
      }
      sample = std::move(fresh);
      note(sample, now);
    }
    updated_at_ = now;
    ++updates_;
  }

  /// Returns the exit status, which is `unavailable` if the last query failed on every server.
  [[nodiscard]] int status() const {
    const bool all_down = std::ranges::all_of(
        samples_, [](const auto& sample) { return !sample.second.error.empty(); });
    return all_down ? status::unavailable : status::success;
  }

  [[nodiscard]] std::string text(bool color) const {
    std::string result;
    for (const auto& [name, sample] : samples_) {
      result += colorize(name, Color::bold, color);
      if (!sample.error.empty()) {
        result += "  " + colorize(sample.error, Color::red, color) + '\n';
        continue;
      }
      const auto waited = std::ranges::count_if(
          sample.locks, [](const LockStatus& lock) { return !lock.waiters.empty(); });
      result += fmt::format("  {} lock{}, {} with a queue", sample.locks.size(),
                            sample.locks.size() == 1 ? "" : "s", waited);
      for (const auto& [what, rate] : sample.rates) {
        // Display "swaps" as "cas", because readers would think of memory swapping.
        result += fmt::format("  {} {:.0f}/s", what == "swaps" ? "cas" : what, rate);
      }
      result += '\n';
    }
    std::vector<std::vector<std::string>> rows{lock_table_header()};
    rows.front().insert(rows.front().end(), {"BUSY", "TAKEN", "HAND-OVER", "WHO WAITS"});
    for (const LockStatus* lock : by_queue()) {
      rows.push_back(lock_table_row(*lock));
      rows.back().push_back(fmt::format("{:.0f} %", 100 * busy(*lock)));
      const auto rate = taken(*lock);
      rows.back().push_back(rate ? fmt::format("~{:.1f}/s", *rate) : "-");
      const auto time = hand_over(*lock);
      rows.back().push_back(
          time ? fmt::format("{}{}", time->is_bound ? "<" : "", format_duration(time->time)) : "-");
      rows.back().push_back(format_waiters(*lock));
      add_move_column(rows, *lock);
    }
    return result + '\n' + format_table(rows, color);
  }

  [[nodiscard]] nlohmann::json json() const {
    nlohmann::json result{{"servers", nlohmann::json::array()}, {"locks", nlohmann::json::array()}};
    for (const auto& [name, sample] : samples_) {
      nlohmann::json server{{"server", name}, {"locks", sample.locks.size()}};
      if (!sample.error.empty()) server["trouble"] = sample.error;
      for (const auto& [what, rate] : sample.rates) server[what + "_per_s"] = rate;
      result["servers"].push_back(server);
    }
    for (const LockStatus* lock : by_queue()) {
      result["locks"].push_back(to_json(*lock));
      result["locks"].back()["busy"] = busy(*lock);
      const auto rate = taken(*lock);
      result["locks"].back()["taken_per_s"] = rate ? nlohmann::json(*rate) : nullptr;
      const auto time = hand_over(*lock);
      const bool is_known = time && !time->is_bound;
      result["locks"].back()["hand_over_us"] =
          is_known ? nlohmann::json(time->time.count()) : nullptr;
    }
    return result;
  }

 private:
  /// Returns whether the server's counters were reset, for example by a restart.
  static bool has_restarted(const Traffic& before, const Traffic& now) {
    return now.uptime < before.uptime || now.reads < before.reads || now.writes < before.writes ||
           now.swaps < before.swaps || now.refused_swaps < before.refused_swaps ||
           now.evictions < before.evictions;
  }

  static std::map<std::string, double> rates(const Traffic& before, const Traffic& now,
                                             Clock::duration time) {
    const double seconds = std::chrono::duration<double>(time).count();
    const auto rate = [&](std::uint64_t Traffic::*counter) {
      return static_cast<double>(now.*counter - before.*counter) / seconds;
    };
    return {{"reads", rate(&Traffic::reads)},
            {"writes", rate(&Traffic::writes)},
            {"swaps", rate(&Traffic::swaps)},
            {"refused", rate(&Traffic::refused_swaps)},
            {"evictions", rate(&Traffic::evictions)}};
  }

  void note(const ServerSample& sample, Clock::time_point now) {
    for (const LockStatus& lock : sample.locks) {
      auto [found, fresh] = seen_.try_emplace(lock.item);
      Seen& seen = found->second;
      if (fresh) seen.since = updates_;
      ++seen.held;
      // Release counts are comparable only while the lock has waiters. Without waiters, the record
      // may have been deleted between two updates, which resets its release count.
      const bool goes_on = seen.last_update == updates_ - 1 && seen.waiting &&
                           !lock.waiters.empty() && lock.releases >= seen.releases;
      if (!goes_on) {
        seen.counted_since = now;
        seen.counted_from = lock.releases;
      }
      seen.last_update = updates_;
      seen.waiting = !lock.waiters.empty();
      seen.was_waited_for = seen.was_waited_for || seen.waiting;
      seen.releases = lock.releases;
    }
  }

  /// Returns the fraction of updates in which the lock was held, counting from the update that
  /// first saw it.
  [[nodiscard]] double busy(const LockStatus& lock) const {
    const Seen& seen = seen_.at(lock.item);
    return static_cast<double>(seen.held) / static_cast<double>(updates_ - seen.since);
  }

  /// Returns the number of acquisitions per second. If no releases have been counted, estimates the
  /// rate from the typical hold time and the fraction of time that the lock is held.
  [[nodiscard]] std::optional<double> taken(const LockStatus& lock) const {
    const Seen& seen = seen_.at(lock.item);
    if (seen.counted_releases() > 0) return 1 / release_interval(seen).count();
    // The estimate is unreliable under contention, because each handover takes an unknown time.
    if (lock.usual_hold.count() == 0 || seen.was_waited_for) return std::nullopt;
    return busy(lock) / std::chrono::duration<double>(lock.usual_hold).count();
  }

  /// The handover latency, which is how long a contended lock stays free between two holders. It is
  /// computed as the mean interval between releases minus the typical hold time, because timestamps
  /// from different hosts are subject to clock skew. If `is_bound` is true, `time` is only an upper
  /// bound.
  struct HandOver {
    std::chrono::microseconds time;
    bool is_bound;
  };
  [[nodiscard]] std::optional<HandOver> hand_over(const LockStatus& lock) const {
    const Seen& seen = seen_.at(lock.item);
    if (seen.counted_releases() == 0 || lock.usual_hold.count() == 0) return std::nullopt;
    const auto mean = std::chrono::duration_cast<std::chrono::microseconds>(release_interval(seen));
    const auto time = mean - lock.usual_hold;
    // An update may come just before a release or just after it, so the count may be off by one.
    const auto error = mean / seen.counted_releases();
    if (time < error) return HandOver{.time = 2 * error, .is_bound = true};
    return HandOver{.time = time, .is_bound = false};
  }

  /// Returns all locks, those with the longest queue first.
  [[nodiscard]] std::vector<const LockStatus*> by_queue() const {
    std::vector<const LockStatus*> result;
    for (const auto& entry : samples_) {
      for (const LockStatus& lock : entry.second.locks) result.push_back(&lock);
    }
    std::stable_sort(result.begin(), result.end(), [](const auto* one, const auto* other) {
      return one->waiters.size() > other->waiters.size();
    });
    return result;
  }

  /// The history of one lock across updates.
  struct Seen {
    int since = 0;
    int held = 0;
    int last_update = 0;
    bool waiting = false;
    bool was_waited_for = false;
    std::uint64_t releases = 0;
    /// The time and the release count at the start of the current measurement. The lock has had
    /// waiters at every update since then.
    Clock::time_point counted_since;
    std::uint64_t counted_from = 0;
    [[nodiscard]] std::int64_t counted_releases() const {
      return static_cast<std::int64_t>(releases - counted_from);
    }
  };
  /// Returns the mean time from one release to the next.
  [[nodiscard]] std::chrono::duration<double> release_interval(const Seen& seen) const {
    return (updated_at_ - seen.counted_since) / static_cast<double>(seen.counted_releases());
  }
  const MemcachedClient client_;
  const Scope scope_;
  std::map<std::string, ServerSample> samples_;
  std::map<std::string, Seen> seen_;
  Clock::time_point updated_at_{};
  int updates_ = 0;
};

/// Waits until the next update is due and returns nullopt. Returns early with the signal number if
/// a signal should terminate or suspend the tool, or with 0 if the user presses q or the terminal
/// hangs up. Checks for signals and key presses at least once, even if `interval` is 0.
std::optional<int> pause(int signals, milliseconds interval, bool keys) {
  const auto end = Clock::now() + interval;
  for (;;) {
    const auto left = std::clamp(std::chrono::ceil<milliseconds>(end - Clock::now()),
                                 milliseconds(0), milliseconds(1'000'000));
    std::array<pollfd, 2> both{{{signals, POLLIN, 0}, {keys ? STDIN_FILENO : -1, POLLIN, 0}}};
    poll(both.data(), both.size(), static_cast<int>(left.count()));
    const int signal = read_signal(signals).number;
    if (signal == SIGWINCH || signal == SIGCONT) return std::nullopt;
    if (signal == SIGTSTP || is_fatal_signal(signal)) return signal;
    char key = 0;
    if ((both[1].revents & POLLIN) != 0 && read(STDIN_FILENO, &key, 1) == 1 && key == 'q') return 0;
    if ((both[1].revents & POLLHUP) != 0) return 0;
    if (Clock::now() >= end) return std::nullopt;
  }
}

}  // namespace

int top(const CommonOptions& common, const TopOptions& options) {
  // Catch fatal signals too, so that the terminal can be restored before the tool exits.
  const int signals = catch_signals();
  Observation observation(common);
  const bool live = !common.json && isatty(STDIN_FILENO) != 0 && isatty(STDOUT_FILENO) != 0;
  std::optional<Screen> screen;
  if (live) screen.emplace();
  for (int shown = 1;; ++shown) {
    observation.update();
    if (live) {
      screen->show(observation.text(common.color));
    } else {
      print_and_flush((common.json ? cli::format_json(observation.json(), JsonLayout::one_line)
                                   : observation.text(common.color)) +
                      '\n');
    }
    if (shown == options.count) return observation.status();
    const auto end = pause(signals, options.interval, live && Screen::is_ours());
    if (end == SIGTSTP) {
      if (screen) {
        screen->stop();
      } else {
        suspend_self();
      }
    } else if (end) {
      return *end == 0 ? status::success : 128 + *end;
    }
  }
}

}  // namespace memcachedlock::cli
