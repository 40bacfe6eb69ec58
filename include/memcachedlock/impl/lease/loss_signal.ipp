#include "loss_signal.hpp"

#include <utility>

#include "../base/callbacks.hpp"

namespace memcachedlock::detail {

namespace {

thread_local const LossSignal* firing_signal = nullptr;

}  // namespace

std::stop_token LossSignal::token(bool is_lost) {
  const MutexLock lock(mutex_);
  if (!stop_source_) {
    stop_source_.emplace();
    if (has_fired_ || is_lost) std::stop_source(stop_source_->source()).request_stop();
  }
  return stop_source_->source().get_token();
}

bool LossSignal::was_token_requested() const {
  const MutexLock lock(mutex_);
  return stop_source_.has_value();
}

bool LossSignal::has_fired() const {
  const MutexLock lock(mutex_);
  return has_fired_;
}

void LossSignal::add(const std::stop_source& source) {
  {
    const MutexLock lock(mutex_);
    if (!has_fired_ && !(stop_source_ && stop_source_->source().stop_requested())) {
      extra_sources_.push_back(source);
      return;
    }
  }
  std::stop_source(source).request_stop();
}

/// Works even when memory is exhausted, because a loss must always be reported.
bool LossSignal::fire() {
  std::optional<std::stop_source> token_source;
  std::vector<std::stop_source> extra_sources;
  {
    const MutexLock lock(mutex_);
    if (std::exchange(has_fired_, true)) return false;
    if (stop_source_) token_source = stop_source_->source();
    extra_sources.swap(extra_sources_);
  }
  invoke_callback(
      [this, token_source = std::move(token_source), extra_sources = std::move(extra_sources)] {
        const LossSignal* const outer_signal = std::exchange(firing_signal, this);
        if (token_source) std::stop_source(*token_source).request_stop();
        for (const std::stop_source& source : extra_sources)
          std::stop_source(source).request_stop();
        firing_signal = outer_signal;
      });
  return true;
}

bool LossSignal::is_in_stop_callback() const noexcept { return firing_signal == this; }

}  // namespace memcachedlock::detail
