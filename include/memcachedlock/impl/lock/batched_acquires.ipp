#include "batched_acquires.hpp"

#include <span>
#include <vector>

#include "../entry/prefetch.hpp"
#include "../platform/thread_guards.hpp"

namespace memcachedlock::detail {

BatchedAcquires::BatchedAcquires(const LockKeys& keys, const LockHold& hold, WaitContext& wait)
    : keys_(keys), owner_(hold.owner), wait_(wait), states_(keys.specs.size()) {
  for (std::size_t index = 0; index < states_.size(); ++index)
    states_[index].is_skipped = hold.keys[index].kind == KeyHold::Kind::unprotected;
}

bool BatchedAcquires::begin(std::size_t index) {
  if (states_[index].acquire != nullptr) return false;

  const std::size_t end = keys_.first().is_majority() ? index + 1 : states_.size();
  for (std::size_t each = index; each < end; ++each) begin_one(each);
  started_at_ = states_[index].acquire->started();
  return end - index > 1;
}

void BatchedAcquires::begin_one(std::size_t index) {
  KeyState& state = states_[index];
  const SharedSpec& spec = keys_.specs[index];
  if (state.is_skipped) return;
  if (spec->is_majority()) {
    state.acquire = &state.storage.emplace<MajorityAcquire>(spec, owner_, wait_);
  } else {
    state.acquire = &state.storage.emplace<SingleAcquire>(spec, owner_, wait_);
  }
}

Server* BatchedAcquires::prefetch(std::size_t index, Server& current_server) {
  if (batches_.empty()) {
    for (KeyState& state : std::span(states_).subspan(index)) {
      auto* const acquire = std::get_if<SingleAcquire>(&state.storage);
      if (acquire == nullptr) continue;
      // The later keys would have to be released again before the wait for this one.
      if (acquire->must_wait_for_local_threads()) break;
      Contender* const contender = acquire->contender_to_prefetch();
      if (contender != nullptr) group_of(acquire->server(), batches_).push_back(contender);
    }
  }
  if (!batches_.empty() && batches_.front().first == &current_server) {
    const NoCancellation no_cancellation;
    // If one request gets no response, the remaining ones fail without being sent.
    const FailFastScope scope(started_at_);
    const unsigned generation = process_generation();
    const bool has_response = prefetch_locks(current_server, batches_.front().second);
    batches_.erase(batches_.begin());
    const bool will_acquire_fail =
        !has_response && keys_.first().options.on_unavailable != OnUnavailable::proceed;
    if (will_acquire_fail || generation != process_generation()) batches_.clear();
  }
  return batches_.empty() ? nullptr : batches_.front().first;
}

void BatchedAcquires::end(std::size_t index) noexcept {
  KeyState& state = states_[index];
  if (state.acquire == nullptr) return;
  if (wait_.mode == WaitMode::event_loop) state.acquire->abandon();
  state.acquire = nullptr;
  state.storage.emplace<NoAcquire>();
}

void BatchedAcquires::end_from(std::size_t index, Server& first_server) noexcept {
  batches_.clear();
  if (wait_.mode != WaitMode::event_loop) {
    for (Server* server = &first_server; server != nullptr;)
      server = release_prefetched(index, *server);
  }
  for (; index < states_.size(); ++index) end(index);
}

Server* BatchedAcquires::release_prefetched(std::size_t index, Server& target_server) noexcept try {
  std::vector<Contender*> granted_contenders;
  Server* next_server = nullptr;
  for (KeyState& state : std::span(states_).subspan(index)) {
    auto* const acquire = std::get_if<SingleAcquire>(&state.storage);
    Contender* const contender = acquire != nullptr ? acquire->prefetched_contender() : nullptr;
    if (contender == nullptr) continue;
    if (&acquire->server() == &target_server) {
      granted_contenders.push_back(contender);
    } else {
      next_server = &acquire->server();
    }
  }
  const NoCancellation no_cancellation;
  release_prefetched_locks(target_server, granted_contenders);
  return next_server;
} catch (const std::bad_alloc&) {
  // Out of memory. The destructor of each key's acquire releases its key in the background instead.
  return nullptr;
}

}  // namespace memcachedlock::detail
