#include "server_clock.hpp"

#include <algorithm>
#include <limits>

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;
using std::chrono::nanoseconds;
using std::chrono::seconds;

// A reading has whole seconds, and is up to a second old. The tenth allows for a late timer.
constexpr nanoseconds reading_age = milliseconds(2'100);

// This host's wall clock may show that the server's clock stood still. The clocks of two hosts may
// be `near_clocks` apart. If ours is `max_help` or more ahead, it is ignored.
constexpr nanoseconds near_clocks = milliseconds(500);
constexpr nanoseconds max_help = seconds(10);

// All readings after a stop may come from a clock that stood still. So the readings of the last two
// minutes are kept.
constexpr seconds until_second_reading{1};
constexpr seconds between_readings{20};
constexpr seconds kept_for{60};

// The latest time of the text protocol, which has 31 bits for it. A record may have a later expiry,
// because any program can write it.
constexpr std::int64_t last_time = std::numeric_limits<std::int32_t>::max();
constexpr std::time_t latest_ttl = 2'592'000;  // for memcached, a higher number is an absolute time

}  // namespace

std::uint64_t ClockReading::incarnation() const noexcept {
  constexpr std::uint64_t nanoseconds_a_second = 1'000'000'000;
  return static_cast<std::uint64_t>(std::max<std::int64_t>(time - uptime, 0)) *
             nanoseconds_a_second +
         static_cast<std::uint64_t>(pid) % nanoseconds_a_second;
}

std::uint64_t ClockReading::time_based_epoch() const noexcept {
  // A process id has 22 bits at most, so the id and a step fit into the nanoseconds of a second.
  constexpr std::uint64_t process_ids = 1ULL << 22U;
  constexpr std::int64_t steps = 238;
  constexpr milliseconds longest_lag(2'000);  // of the time that the server shows
  const auto shown = std::chrono::system_clock::time_point(seconds(time));
  const auto lag = std::clamp(std::chrono::floor<milliseconds>(wall - shown), milliseconds(0),
                              longest_lag - milliseconds(1));
  const auto step = static_cast<std::uint64_t>(lag.count() * steps / longest_lag.count());
  return ClockReading{.time = time}.incarnation() +
         static_cast<std::uint64_t>(pid) % process_ids * steps + step;
}

bool ServerClock::add(const ClockReading& reading) {
  const Offset offset = seconds(reading.time) - reading.sent_at.time_since_epoch();
  const std::int64_t started = reading.time - reading.uptime;
  const MutexLock lock(atfork_mutex);
  if (reading.sent_at <= sent_at_) return false;
  const bool first = sent_at_ == Clock::time_point::min() || started != last_.time - last_.uptime ||
                     reading.pid != last_.pid;
  last_ = reading;
  sent_at_ = reading.sent_at;
  if (first) {
    // The first reading may come from a clock that stood still. The server took its start time from
    // its wall clock, so ours can correct the reading if the two are close.
    const auto now = Clock::now().time_since_epoch();
    const Offset by_wall = std::chrono::system_clock::now().time_since_epoch() - now + seconds(1) +
                           near_clocks - reading_age;
    const bool helps = by_wall > offset && by_wall < offset + max_help;
    before_ = helps ? by_wall : offset;
    latest_ = offset;
    latest_since_ = reading.sent_at;
  } else if (reading.sent_at < latest_since_ + kept_for) {
    latest_ = std::max(latest_, offset);
  } else {
    before_ = latest_;
    latest_ = offset;
    latest_since_ = reading.sent_at;
  }
  const bool was_due = first || needs_reading(reading.sent_at);
  offset_.store(std::max(before_, latest_), std::memory_order_relaxed);
  if (!was_due) return false;
  next_reading_.store(reading.sent_at + (first ? until_second_reading : between_readings),
                      std::memory_order_release);
  return true;
}

std::time_t ServerClock::expiry(milliseconds lease) const {
  const nanoseconds now =
      Clock::now().time_since_epoch() + offset_.load(std::memory_order_relaxed) + reading_age;
  const auto time = std::chrono::ceil<seconds>(now + with_clock_drift(lease)).count();
  if (time <= last_time) return static_cast<std::time_t>(time);
  // From 2038 on the expiry must be a TTL, which a stop of the server can shorten.
  return static_cast<std::time_t>(std::chrono::ceil<seconds>(lease).count() + 1);
}

std::int64_t ServerClock::end_of(std::chrono::milliseconds lease) const {
  const std::time_t end = expiry(lease);
  return end > latest_ttl ? end : 0;
}

std::time_t ServerClock::set_end_and_expiry(Record& record, const Lifetime& lifetime) const {
  std::time_t item = expiry(lifetime.item);
  std::int64_t end = 0;
  if (Entry* const entry = lifetime.holder.empty() ? nullptr : record.find(lifetime.holder)) {
    entry->end = end = end_of(lifetime.lease);
  }
  if (item > latest_ttl) {
    // The item must not expire before the lease ends, but the clock may have gone on between the
    // two calls.
    item = std::max(item, static_cast<std::time_t>(end));
    // The expiry never becomes earlier, because other clients count on it.
    item = std::max(item, static_cast<std::time_t>(std::min(record.expiry, last_time)));
    record.expiry = item;
  } else {
    record.expiry = 0;
  }
  return item;
}

std::chrono::seconds ServerClock::time_left(std::int64_t end) const {
  return std::chrono::seconds(std::max<std::int64_t>(end - latest_time(), 0));
}

bool ServerClock::seems_expired(std::int64_t expiry) const {
  const MutexLock lock(atfork_mutex);
  if (sent_at_ == Clock::time_point::min()) return false;
  const auto since = std::chrono::floor<seconds>(Clock::now() - last_.received_at);
  // In seconds, because any program may have written `expiry`, and nanoseconds could overflow.
  return last_.time + since.count() >= expiry;
}

std::int64_t ServerClock::latest_time() const {
  const nanoseconds now =
      Clock::now().time_since_epoch() + offset_.load(std::memory_order_relaxed) + reading_age;
  return std::chrono::ceil<seconds>(now).count();
}

milliseconds ServerClock::wall_clock_now() const {
  const auto here =
      std::chrono::floor<milliseconds>(std::chrono::system_clock::now().time_since_epoch());
  if (next_reading_.load(std::memory_order_acquire) == Clock::time_point::min()) return here;
  constexpr milliseconds most_apart = seconds(5);
  const milliseconds there = seconds(latest_time()) - seconds(2);
  return std::chrono::abs(here - there) <= most_apart ? here : there;
}

}  // namespace memcachedlock::detail
