#include "predecessor.hpp"

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void Predecessor::follow(const Entry& ahead, const Entry& our_entry, const Notifier& notifier,
                         const std::function<void()>& wake, bool wants_hint) {
  if (ahead.acquisition_id == id_) return;
  forget();
  if (!notifier.is_on() || ahead.capacity != exclusive ||
      belongs_to_this_process(ahead.acquisition_id))
    return;
  id_ = ahead.acquisition_id;
  news_.emplace(EntrySecrets(id_).proof, wake, wants_hint);
  notifier.socket().introduce(our_entry, ahead);
}

std::optional<std::uint64_t> Predecessor::take_handoff() {
  const auto notice = news_ ? news_->take() : std::nullopt;
  return notice ? notice->predecessor_epoch : std::nullopt;
}

}  // namespace memcachedlock::detail
