// Keeps the threads of one lock object apart where memcached may not: with OnUnavailable::proceed.
#pragma once

#include <fmt/format.h>

#include <algorithm>

#include "acquire/thread_driver.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"
#include "platform/thread_identity.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

enum class Turn {
  taken,  ///< the acquire has succeeded
  again,  ///< the other threads have left, and the lock must be acquired again
  missed  ///< the time is over
};

/// Admits the hold in `next` once no hold of another thread conflicts with it. Threads wait in the
/// order in which they came. Unless the result is `taken`, `remove_now` has made the hold free.
/// A hold that `is_locked` in memcached is given back before a wait, so that it keeps no other
/// process out. It passes holds that are lost, as another process would. Throws Cancelled.
template <template <class> class Guarded, class Holds, class GiveBack>
Turn take_turn(Guarded<Holds>& holds, typename Holds::List& next, const LockSpec& spec,
               ThreadWait& wait, bool is_locked, const GiveBack& remove_now) {
  if (spec.options.on_unavailable == OnUnavailable::fail) return Turn::taken;
  const bool is_exclusive = next.front().is_exclusive = spec.capacity == exclusive;
  const auto has_room = [&](const Holds& all) {
    return std::none_of(all.inside.begin(), all.inside.end(), [&](const auto& hold) {
      return (is_exclusive || hold.is_exclusive) && !(is_locked && hold.is_lost());
    });
  };
  decltype(Holds::waiting) own{{wait.wake(), process_generation()}};
  const auto place = own.begin();
  {
    const auto all = holds.lock();
    std::erase_if(all->waiting,
                  [&](const auto& one) { return one.generation != place->generation; });
    const bool is_inside = all->outer(known_thread_life(), true) != nullptr;
    if (is_inside || (has_room(*all) && (is_locked || all->waiting.empty()))) {
      all->end(next, true, true);
      return Turn::taken;
    }
    all->waiting.splice(all->waiting.end(), own);
  }
  bool is_given_back = false;
  const auto leave = [&](void*) {
    if (!is_given_back && !next.empty()) remove_now();
    const auto all = holds.lock();
    all->waiting.erase(place);
    all->wake_next();
  };
  const std::unique_ptr<void, decltype(leave)> at_end(&own, leave);
  if ((is_given_back = is_locked)) remove_now();
  for (;; wait.pause_until(Clock::now() + max_sleep)) {
    if (const auto all = holds.lock(); place == all->waiting.begin() && has_room(*all)) {
      if (is_locked) return Turn::again;
      all->end(next, true, true);
      return Turn::taken;
    }
    const std::string& key = spec.key.text();
    if (wait.is_cancelled())
      throw Cancelled(fmt::format("waiting for \"{}\" was cancelled", key), key);
    if (wait.is_over()) return Turn::missed;
  }
}

}  // namespace memcachedlock::detail
