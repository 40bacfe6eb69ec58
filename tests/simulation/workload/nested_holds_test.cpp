// One thread begins and ends random nested holds of a key, which differ in `renew` and `max_hold`,
// while another process waits. The lease lasts as long as the active holds ask for, and no longer.
// An inner hold may be a set that has to wait, or a series of short calls.
#include <algorithm>
#include <deque>
#include <list>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "workload/store.hpp"

namespace nested_holds_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using std::chrono::milliseconds;

class NestedHolds {
 public:
  void run() {
    sim::note("plan: lease {} ms, majority {}, in with_zlock {}", lease_.count(), is_majority_,
              is_in_zlock_);
    sim::faults.preempt = one_of({0.002, 0.02, 0.1});
    const sim::Process rival([this] { wait_for_key(); });
    const mcl::MemcachedClient client = make_client();
    const auto work = [&] { change_holds(client); };
    if (is_in_zlock_) {
      mcl::with_zlock<workload::Conflict>(client, "key", work, {.timeout = lease_})();
    } else {
      work();
    }
  }

 private:
  struct Hold {
    mcl::RLock lock;
    Time renews_until;  ///< 0 without `renew`, and `never` without `max_hold`.
    bool is_inner;      ///< An earlier hold was renewing the lease when this one began.
  };

  static constexpr Time round_trips = 20ms;

  [[nodiscard]] mcl::MemcachedClient make_client() const {
    std::string list;
    for (const sim::Server& server : servers_) list += (list.empty() ? "" : ",") + server.address();
    return mcl::MemcachedClient(list, {.restart_window = lease_});
  }

  void wait_for_key() {
    while (promised_ == Time(0)) sim::sleep(50ms);
    mcl::Lock lock(make_client(), "key", {.timeout = lease_, .majority = is_majority_});
    lock.lock();
    if (now() < promised_)
      sim::fail("two holders of the key, for {:.6f} s more", in_seconds(promised_ - now()));
    has_rival_held_ = true;
  }

  void change_holds(const mcl::MemcachedClient& client) {
    if (is_in_zlock_) promised_ = allowed_ = now() + lease_ - round_trips;
    const std::size_t fewest_holds = is_in_zlock_ ? 0 : 1;
    for (int changes = 0; changes < 8; ++changes) {
      if (holds_.size() <= fewest_holds || (holds_.size() < 3 && chance(0.5))) {
        begin_hold(client);
      } else {
        holds_.erase(std::next(holds_.begin(), static_cast<long>(sim::below(holds_.size()))));
      }
      if (renewal_limit() == sim::never && chance(0.3)) make_short_calls(client);
      if (renewal_limit() == sim::never && chance(0.2)) wait_for_a_set(client);
      watch_for(between(lease_ / 50, 3 * lease_));
      if (promised_ - now() < margin_) break;
    }

    if (renewal_limit() != sim::never) {
      // A waiter that cannot time the lease waits for its END, which is up to 4.1 s later.
      watch_for(std::max({renewal_limit(lease_), allowed_, now()}) - now() + 5s);
      if (!has_rival_held_) sim::fail("the key stays locked although no hold asks for that");
      sim::count("renewal: leases that expired");
    }
    promised_ = now();
    holds_.clear();
  }

  void begin_hold(const mcl::MemcachedClient& client) {
    mcl::LockOptions options{.timeout = lease_, .renew = chance(0.7), .majority = is_majority_};
    if (options.renew && chance(0.5))
      options.max_hold = std::chrono::ceil<milliseconds>(between(lease_, 4 * lease_));
    sim::note("begins a hold: renew {}, max_hold {} ms", options.renew, options.max_hold.count());
    Hold& hold = holds_.emplace_back(
        Hold{mcl::RLock(client, "key", options), Time(0), renewal_limit() > 0s});
    hold.lock.lock();
    if (options.renew)
      hold.renews_until = options.max_hold > 0s ? now() + options.max_hold : sim::never;
    // A fail-closed hold extends the lease of an enclosing ZLock to its own `timeout`.
    if (is_in_zlock_ || holds_.size() == 1) allowed_ = now() + lease_;
  }

  /// Makes back-to-back calls that each stay within their `max_hold`, however narrowly.
  void make_short_calls(const mcl::MemcachedClient& client) {
    const auto max_hold = std::chrono::ceil<milliseconds>(between(100ms, 2 * lease_));
    const mcl::LockOptions options{
        .timeout = std::min(max_hold, lease_), .max_hold = max_hold, .majority = is_majority_};
    const Time work = one_of<Time>({max_hold / 10, max_hold - 2ms});
    sim::note("makes calls of {:.6f} s with max_hold {} ms", in_seconds(work), max_hold.count());
    for (const Time end = now() + 3 * lease_; now() < end;)
      mcl::with_rlock(
          client, "key", [&] { watch_for(work); }, options)();
    sim::count("renewal: series of inner calls");
  }

  /// Waits for the second key of a set for longer than the set's `max_hold`.
  void wait_for_a_set(const mcl::MemcachedClient& client) {
    const mcl::LockOptions options{.timeout = lease_, .majority = is_majority_};
    bool is_held = false;
    const sim::Process holder([&] {
      mcl::with_lock(
          make_client(), "other", [&] { is_held = true, sim::sleep(2 * lease_); }, options)();
    });
    sim::await([&] { return is_held; });
    mcl::with_rlock(
        client,
        [] {
          return std::vector<std::string>{"key", "other"};
        },
        [&] { watch_for(lease_ / 2); },
        {.timeout = lease_, .max_hold = lease_, .majority = is_majority_})();
    sim::count("renewal: inner sets that waited");
  }

  /// Returns the time until which the active holds ask for renewal, or 0. `inner_extra` is added to
  /// the limit of each inner hold.
  [[nodiscard]] Time renewal_limit(Time inner_extra = 0s) const {
    Time limit{};
    for (const Hold& hold : holds_) {
      if (hold.renews_until == 0s) continue;
      const bool has_extra = hold.is_inner && hold.renews_until != sim::never;
      const Time end = hold.renews_until + (has_extra ? inner_extra : 0s);
      limit = limit > 0s ? std::min(limit, end) : end;
    }
    return limit;
  }

  void watch_for(Time length) {
    const Time limit = renewal_limit();
    sim::note("has {} holds, which ask for renewal until {:.6f}", holds_.size(), in_seconds(limit));
    const Time end = now() + length;
    while (now() < end) {
      sim::sleep(std::min<Time>(lease_ / 10, end - now()));
      // An inner limit does not shorten the last renewal, but the lease is lost at that limit.
      allowed_ = std::max(allowed_, std::min(now() + lease_, renewal_limit(lease_)));
      if (holds_.empty()) continue;

      Time latest = allowed_;
      for (const Hold& hold : holds_) {
        if (hold.is_inner && hold.renews_until > 0s) latest = std::min(latest, hold.renews_until);
      }
      const Time remaining = holds_.front().lock.lease().remaining();
      if (remaining > 0s && now() + remaining > latest + round_trips)
        sim::fail("the lease lasts {:.6f} s too long", in_seconds(now() + remaining - latest));
      if (remaining == 0s && now() < std::max(promised_, limit) - margin_)
        sim::fail("the lease has ended although a hold asks for it");
      if (remaining > 0s) promised_ = now() + remaining - 1ms;
    }
  }

  const bool is_majority_ = chance(0.25);
  const bool is_in_zlock_ = !is_majority_ && chance(0.4);
  const milliseconds lease_ = one_of({400ms, 2'000ms, 10'000ms});
  /// A lease is declared lost one eighth before its end, and a renewal needs some time too.
  const Time margin_ = lease_ / 8 + round_trips;
  const std::deque<sim::Server> servers_ = std::deque<sim::Server>(is_majority_ ? 3 : 1);
  std::list<Hold> holds_;
  Time promised_{};  ///< The end of the lease, as last reported.
  Time allowed_{};   ///< The latest end that the holds so far justify.
  bool has_rival_held_ = false;
};

TEST(RenewalWorkload, FollowsTheActiveHolds) { NestedHolds().run(); }

}  // namespace
}  // namespace nested_holds_test
