// PrometheusObserver: lock metrics. Only code that includes this header needs prometheus-cpp.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <prometheus/counter.h>
#include <prometheus/family.h>
#include <prometheus/gauge.h>
#include <prometheus/histogram.h>
#include <prometheus/registry.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <shared_mutex>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>

#include "memcachedlock/detail/stores/plain_text.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/observer.hpp"

#pragma push_macro("slots")  // Qt defines this name as a macro
#undef slots

namespace memcachedlock {

/// An observer that records lock metrics in a prometheus-cpp registry. Thread-safe.
///
/// Set it as ClientOptions::observer of one or more clients. The following metrics have the labels
/// `scope`, `lock` (lock, rlock, zlock) and `mode` (exclusive, shared, slots):
///
/// | Metric                              | Meaning                                                |
/// |-------------------------------------|--------------------------------------------------------|
/// | memcachedlock_acquisitions_total    | Finished acquisition attempts, by `outcome`            |
/// | memcachedlock_contended_total       | Acquisitions that found the lock held                  |
/// | memcachedlock_wait_seconds          | Latency of successful acquisitions                     |
/// | memcachedlock_hold_seconds          | Time from acquisition to release                       |
/// | memcachedlock_held                  | Locks currently held                                   |
/// | memcachedlock_held_since_seconds    | When the oldest held lock was acquired, or 0 if none   |
/// | memcachedlock_waiting               | Acquisitions currently waiting                         |
/// | memcachedlock_waiting_since_seconds | When the oldest current wait began, or 0 if none       |
/// | memcachedlock_leading               | Workers that are currently the leader                  |
/// | memcachedlock_terms_total           | Leadership terms that have ended                       |
/// | memcachedlock_lost_total            | Locks lost while held                                  |
/// | memcachedlock_extended_total        | Lease renewals                                         |
/// | memcachedlock_reserved_total        | Reservations of a ZLock for its owner                  |
/// | memcachedlock_conflicts_total       | Conflicts that the store reported under a ZLock        |
/// | memcachedlock_retries_total         | Retries of a function under a ZLock                    |
/// | memcachedlock_misused_total         | Calls to unlock() on a lock that was not held          |
///
/// The following metrics have the label `server`:
///
/// | Metric                              | Meaning                                                |
/// |-------------------------------------|--------------------------------------------------------|
/// | memcachedlock_unavailable_total     | Commands that failed with Unavailable or ServerError   |
/// | memcachedlock_restarts_total        | Server restarts and flushes                            |
/// | memcachedlock_servers_differ_total  | Operations that failed with ServersDiffer              |
/// | memcachedlock_servers_moved_total   | Server list changes                                    |
/// | memcachedlock_grants_total          | Locks granted to waiters, by `how` (GrantKind)         |
/// | memcachedlock_round_trip_seconds    | Latency of commands that received a response           |
///
/// `memcachedlock_warnings_total` counts warnings by `kind` (WarningKind). To log their messages as
/// well, wrap this observer in a WarningObserver. The series for `locks_back` is always 0, because
/// that kind reports a recovery and must not trigger alerts on warnings.
///
/// `outcome` is `acquired`, `unlocked` (the call continued without the lock), or a GiveUp value.
/// The two `since` metrics are Unix timestamps, so the age of the oldest wait is
/// `time() - (memcachedlock_waiting_since_seconds > 0)`, which grows while a holder hangs. The
/// three wait metrics omit a LockedWorker on standby, and `held_since_seconds` omits its leader.
///
/// Because `increase()` misses the event that creates a series, all of a server's series are
/// initialized to 0 on its first command, and all of a lock's series on its first event.
///
/// Keys are never used as labels, because their cardinality is unbounded. Bytes in a scope that are
/// not valid UTF-8 are shown as `\xHH`.
class PrometheusObserver : public Observer {
 public:
  /// Constructs an observer and registers its metrics in `registry`.
  ///
  /// Propagates the exception from prometheus-cpp if one of the names is already registered with a
  /// different metric type.
  /// @param registry The registry that your application exposes.
  /// @param max_scopes Maximum number of distinct values of the `scope` label (default: 100).
  ///   Additional scopes are reported as "other".
  explicit PrometheusObserver(std::shared_ptr<prometheus::Registry> registry,
                              std::size_t max_scopes = 100)
      : registry_(std::move(registry)),
        max_scopes_(max_scopes),
        acquisitions_(counter(*registry_, "acquisitions_total",
                              "Completed lock acquisition attempts, by outcome.")),
        contended_(counter(*registry_, "contended_total",
                           "Acquisitions that found the lock held by another owner.")),
        lost_(counter(*registry_, "lost_total", "Locks that were lost while held.")),
        extended_(counter(*registry_, "extended_total", "Lease renewals and extensions.")),
        reserved_(
            counter(*registry_, "reserved_total", "Locks that were reserved for their owner.")),
        conflicts_(counter(*registry_, "conflicts_total",
                           "Conflicts that the store reported to a ZLock.")),
        retries_(counter(*registry_, "retries_total", "Retries of a function after a conflict.")),
        unavailable_(counter(*registry_, "unavailable_total",
                             "Commands that failed with Unavailable or ServerError.")),
        misused_(
            counter(*registry_, "misused_total", "Calls to unlock() on a lock that was not held.")),
        restarts_(
            counter(*registry_, "restarts_total", "Detected restarts and flushes of a server.")),
        differ_(counter(*registry_, "servers_differ_total",
                        "Operations rejected because clients have different server lists.")),
        moved_(counter(*registry_, "servers_moved_total", "Server list changes.")),
        held_(gauge(*registry_, "held", "Locks currently held.")),
        waiting_(
            gauge(*registry_, "waiting", "Acquisitions currently waiting for another holder.")),
        held_since_(gauge(*registry_, "held_since_seconds",
                          "Unix time at which the oldest held lock was acquired.")),
        waiting_since_(gauge(*registry_, "waiting_since_seconds",
                             "Unix time at which the oldest current wait began.")),
        leading_(gauge(*registry_, "leading", "Workers that are currently the leader.")),
        terms_(counter(*registry_, "terms_total", "Completed leadership terms of workers.")),
        wait_(
            histogram(*registry_, "wait_seconds", "Time from requesting a lock to acquiring it.")),
        hold_(histogram(*registry_, "hold_seconds", "Time from acquiring a lock to releasing it.")),
        grants_(counter(*registry_, "grants_total",
                        "Locks granted to waiters, by how the waiter found out.")),
        warnings_(counter(*registry_, "warnings_total", "Library warnings, by kind.")),
        round_trips_(histogram(*registry_, "round_trip_seconds",
                               "Round-trip latency of memcached commands.")) {}

  /// Updates the metrics for the event.
  void on_event(const Event& event) override {
    if (Counters* const counters = by_server(event.kind)) {
      counters->Add(series_at(event.server).labels).Increment();
      return;
    }
    Series& series = series_of(event);
    if (event.ends_contention) series.waiting.end(event.wait, seconds(event));
    switch (event.kind) {
      case EventKind::acquired:
        acquisitions(series.labels, "acquired").Increment();
        if (!event.is_standby()) series.wait.Observe(seconds(event));
        series.held.begin(event.token, /*is_timed=*/!event.is_standby());
        break;
      case EventKind::contended:
        series.contended.Increment();
        if (!event.is_standby()) series.waiting.begin(event.wait, /*is_timed=*/true);
        break;
      case EventKind::given_up:
        acquisitions(series.labels, to_string(event.give_up)).Increment();
        break;
      case EventKind::proceeded_unlocked:
        acquisitions(series.labels, "unlocked").Increment();
        break;
      case EventKind::released:
        series.hold.Observe(seconds(event));
        series.held.end(event.token, seconds(event));
        break;
      case EventKind::lost:
        series.lost.Increment();
        series.held.end(event.token, seconds(event));
        break;
      case EventKind::reserved:
        series.reserved.Increment();
        series.held.end(event.token, 0);
        break;
      case EventKind::extended:
        series.extended.Increment();
        break;
      case EventKind::conflict:
        series.conflicts.Increment();
        break;
      case EventKind::retried:
        series.retries.Increment();
        break;
      case EventKind::misused:
        series.misused.Increment();
        break;
      case EventKind::leading:
        series.leading.Increment();
        break;
      case EventKind::stepped_down:
        series.leading.Decrement();
        series.terms.Increment();
        break;
      case EventKind::unavailable:
      case EventKind::restart_seen:
      case EventKind::servers_differ:
      case EventKind::servers_moved:
      case EventKind::warning:
        break;
    }
  }

  /// Counts how a waiter learned that the lock was granted to it.
  void on_grant(std::string_view server, GrantKind kind) override {
    grants(series_at(server).labels, kind).Increment();
  }

  /// Counts the warning, unless it is WarningKind::locks_back.
  void on_warning(WarningKind kind, std::string_view /*text*/) override {
    if (kind != WarningKind::locks_back) warnings(kind).Increment();
  }

  /// Records the latency of a memcached command in the server's histogram.
  void on_round_trip(std::string_view server, std::chrono::nanoseconds duration) override {
    series_at(server).round_trips.Observe(std::chrono::duration<double>(duration).count());
  }

 private:
  using Counters = prometheus::Family<prometheus::Counter>;
  using Gauges = prometheus::Family<prometheus::Gauge>;
  using Histograms = prometheus::Family<prometheus::Histogram>;
  using Buckets = prometheus::Histogram::BucketBoundaries;

  /// Tracks the number of holds or waits in progress, and the start time of the oldest one that
  /// is timed.
  template <class Id>
  class Lasting {
   public:
    Lasting(prometheus::Gauge& count, prometheus::Gauge& oldest) : count_(count), oldest_(oldest) {}
    void begin(const Id& id, bool is_timed) {
      count_.Increment();
      const std::lock_guard lock(mutex_);
      all_.push_back({id, unix_time(), is_timed});
      publish_oldest();
    }
    /// Holds without a fencing token all have the same id, so `duration` tells them apart. Ignores
    /// an id that never began.
    void end(const Id& id, double duration) {
      const double began = unix_time() - duration;
      const auto mismatch = [&](const auto& one) {
        return std::pair(one.id != id, std::abs(one.began - began));
      };
      const std::lock_guard lock(mutex_);
      const auto it = std::ranges::min_element(all_, {}, mismatch);
      if (it == all_.end() || it->id != id) return;

      count_.Decrement();
      all_.erase(it);
      publish_oldest();
    }

   private:
    struct Period {
      Id id;
      double began;
      bool is_timed;
    };
    void publish_oldest() {
      const auto oldest = std::ranges::find(all_, true, &Period::is_timed);
      oldest_.Set(oldest == all_.end() ? 0 : oldest->began);
    }

    prometheus::Gauge& count_;
    prometheus::Gauge& oldest_;
    std::mutex mutex_;
    std::list<Period> all_;  // oldest first
  };

  /// The metrics for one combination of scope, lock type and mode.
  struct Series {
    prometheus::Labels labels;
    prometheus::Counter& contended;
    prometheus::Counter& lost;
    prometheus::Counter& extended;
    prometheus::Counter& reserved;
    prometheus::Counter& conflicts;
    prometheus::Counter& retries;
    prometheus::Counter& misused;
    Lasting<FencingToken> held;
    Lasting<std::uint64_t> waiting;
    prometheus::Gauge& leading;
    prometheus::Counter& terms;
    prometheus::Histogram& wait;
    prometheus::Histogram& hold;
  };

  /// The metrics of one server.
  struct ServerSeries {
    prometheus::Labels labels;
    prometheus::Histogram& round_trips;
  };

  /// Returns the counter family for a per-server event, or null for other events.
  Counters* by_server(EventKind kind) const {
    switch (kind) {
      case EventKind::unavailable:
        return &unavailable_;
      case EventKind::restart_seen:
        return &restarts_;
      case EventKind::servers_differ:
        return &differ_;
      case EventKind::servers_moved:
        return &moved_;
      default:
        return nullptr;
    }
  }

  static std::string name(const char* what) { return std::string("memcachedlock_") + what; }
  static Counters& counter(prometheus::Registry& registry, const char* what, const char* help) {
    return prometheus::BuildCounter().Name(name(what)).Help(help).Register(registry);
  }
  static Gauges& gauge(prometheus::Registry& registry, const char* what, const char* help) {
    return prometheus::BuildGauge().Name(name(what)).Help(help).Register(registry);
  }
  static Histograms& histogram(prometheus::Registry& registry, const char* what, const char* help) {
    return prometheus::BuildHistogram().Name(name(what)).Help(help).Register(registry);
  }

  static Buckets wait_buckets() {
    return {0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60};
  }
  static Buckets round_trip_buckets() {
    return {0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1};
  }
  static double unix_time() {
    return std::chrono::duration<double>(std::chrono::system_clock::now().time_since_epoch())
        .count();
  }
  static double seconds(const Event& event) {
    return std::chrono::duration<double>(event.duration).count();
  }

  prometheus::Counter& acquisitions(prometheus::Labels labels, std::string_view outcome) {
    labels.emplace("outcome", outcome);
    return acquisitions_.Add(labels);
  }
  prometheus::Counter& grants(prometheus::Labels labels, GrantKind kind) {
    labels.emplace("how", to_string(kind));
    return grants_.Add(labels);
  }

  prometheus::Counter& warnings(WarningKind kind) {
    return warnings_.Add({{"kind", std::string(to_string(kind))}});
  }

  const ServerSeries& series_at(std::string_view server) {
    {
      const std::shared_lock lock(mutex_);
      const auto known = servers_.find(server);
      if (known != servers_.end()) return known->second;
    }
    const prometheus::Labels labels{{"server", detail::utf8_or_escaped(std::string(server))}};
    for (Counters* const family : {&unavailable_, &restarts_, &differ_, &moved_}) {
      family->Add(labels);
    }
    for (const auto kind : {GrantKind::notified, GrantKind::polled, GrantKind::late}) {
      grants(labels, kind);
    }
    for (int kind = 0; to_string(static_cast<WarningKind>(kind)) != "unknown"; ++kind)
      warnings(static_cast<WarningKind>(kind));
    const ServerSeries series{labels, round_trips_.Add(labels, round_trip_buckets())};
    const std::unique_lock lock(mutex_);
    return servers_.emplace(server, series).first->second;
  }

  Series& series_of(const Event& event) {
    const std::string_view mode = event.slots > 1 ? "slots" : to_string(event.mode);
    const auto place = std::tuple(std::string(event.scope), event.lock, mode);
    {
      const std::shared_lock lock(mutex_);
      const auto known = series_.find(place);
      if (known != series_.end()) return *known->second;
    }
    const std::unique_lock lock(mutex_);
    // Invalid UTF-8 in a label would make the whole scrape fail.
    std::string scope = detail::utf8_or_escaped(std::get<0>(place));
    if (!scopes_.contains(scope)) {
      if (scopes_.size() >= max_scopes_) {
        scope = "other";
      } else {
        scopes_.insert(scope);
      }
    }
    auto& series = series_[{scope, event.lock, mode}];
    if (!series) {
      const prometheus::Labels labels{{"scope", scope},
                                      {"lock", std::string(to_string(event.lock))},
                                      {"mode", std::string(mode)}};
      // NOLINTNEXTLINE(modernize-make-unique): it cannot forward the braced initializers.
      series.reset(new Series{labels,
                              contended_.Add(labels),
                              lost_.Add(labels),
                              extended_.Add(labels),
                              reserved_.Add(labels),
                              conflicts_.Add(labels),
                              retries_.Add(labels),
                              misused_.Add(labels),
                              {held_.Add(labels), held_since_.Add(labels)},
                              {waiting_.Add(labels), waiting_since_.Add(labels)},
                              leading_.Add(labels),
                              terms_.Add(labels),
                              wait_.Add(labels, wait_buckets()),
                              hold_.Add(labels, wait_buckets())});
      for (const char* const outcome : {"acquired", "unlocked"}) acquisitions(labels, outcome);
      for (const auto reason :
           {GiveUp::timed_out, GiveUp::cancelled, GiveUp::unavailable, GiveUp::lost,
            GiveUp::entered, GiveUp::refused, GiveUp::overloaded}) {
        acquisitions(labels, to_string(reason));
      }
    }
    return *series;
  }

  // Shared ownership, because events can arrive after the application has released the registry.
  const std::shared_ptr<prometheus::Registry> registry_;
  const std::size_t max_scopes_;
  Counters& acquisitions_;
  Counters& contended_;
  Counters& lost_;
  Counters& extended_;
  Counters& reserved_;
  Counters& conflicts_;
  Counters& retries_;
  Counters& unavailable_;
  Counters& misused_;
  Counters& restarts_;
  Counters& differ_;
  Counters& moved_;
  Gauges& held_;
  Gauges& waiting_;
  Gauges& held_since_;
  Gauges& waiting_since_;
  Gauges& leading_;
  Counters& terms_;
  Histograms& wait_;
  Histograms& hold_;
  Counters& grants_;
  Counters& warnings_;
  Histograms& round_trips_;

  std::shared_mutex mutex_;
  std::set<std::string> scopes_;
  /// Indexed by scope, lock type and mode.
  std::map<std::tuple<std::string, LockType, std::string_view>, std::unique_ptr<Series>> series_;
  std::map<std::string, ServerSeries, std::less<>> servers_;
};

}  // namespace memcachedlock

#pragma pop_macro("slots")
