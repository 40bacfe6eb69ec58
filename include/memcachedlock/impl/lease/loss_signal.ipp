#include "loss_signal.hpp"

#include <utility>

#include "../base/callbacks.hpp"

namespace memcachedlock::detail {

namespace {

thread_local const LossSignal* firing_signal = nullptr;

}  // namespace

std::stop_token LossSignal::token(bool is_lost) {
  const MutexLock lock(mutex_);
  if (!stop_) {
    stop_.emplace();
    if (has_fired_ || is_lost) std::stop_source(stop_->source()).request_stop();
  }
  return stop_->source().get_token();
}

bool LossSignal::has_token() const {
  const MutexLock lock(mutex_);
  return stop_.has_value();
}

bool LossSignal::has_fired() const {
  const MutexLock lock(mutex_);
  return has_fired_;
}

void LossSignal::add(const std::stop_source& source) {
  {
    const MutexLock lock(mutex_);
    if (!has_fired_ && !(stop_ && stop_->source().stop_requested())) {
      extra_sources_.push_back(source);
      return;
    }
  }
  std::stop_source(source).request_stop();
}

/// Works even when memory is exhausted, because a loss must always be reported.
bool LossSignal::fire() {
  std::optional<std::stop_source> stop;
  std::vector<std::stop_source> extra_sources;
  {
    const MutexLock lock(mutex_);
    if (std::exchange(has_fired_, true)) return false;
    if (stop_) stop = stop_->source();
    extra_sources.swap(extra_sources_);
  }
  invoke_callback([this, stop = std::move(stop), extra_sources = std::move(extra_sources)] {
    const LossSignal* const outer_signal = std::exchange(firing_signal, this);
    if (stop) std::stop_source(*stop).request_stop();
    for (const std::stop_source& source : extra_sources) std::stop_source(source).request_stop();
    firing_signal = outer_signal;
  });
  return true;
}

bool LossSignal::is_reporting() const noexcept { return firing_signal == this; }

}  // namespace memcachedlock::detail
