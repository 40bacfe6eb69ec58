#include "lock/entry_writer.hpp"

#include <algorithm>
#include <utility>

#include "base/process.hpp"
#include "lock/new_entry.hpp"
#include "lock/remove_token.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

EntryWriter::EntryWriter(LockRequest lock_request)
    : lock_request_(std::move(lock_request)), token_(next_token()) {}

void EntryWriter::renew_token() {
  std::string next = next_token();  // may throw, so before a change
  retire_token();
  token_ = std::move(next);
}

void EntryWriter::retire_token() noexcept {
  token_.clear();
  stored_ = false;
}

void EntryWriter::take_over(std::string token, const Written& written) noexcept {
  token_ = std::move(token);
  stored_ = true;
  written_ = written;
}

Reply EntryWriter::read(bool with_item) {
  Reply reply{{}, Clock::now()};
  reply.snapshot =
      with_item ? lock_.server().read(lock_->key) : lock_.server().read_lock(lock_->key);
  return reply;
}

Reply EntryWriter::send(const Server::Write& write) {
  Reply reply{{}, Clock::now()};
  reply.snapshot = lock_.server().write_and_read(write);
  return reply;
}

Server::Write EntryWriter::prepare_add() {
  sent_ = record_of(lock_request_, token_);
  return {.key = &lock_->key,
          .how = Server::How::add,
          .record = &*sent_,
          .lifetime = lease_lifetime(token_, *lock_),
          .start = open_in_,
          .stored = &stored_};
}

Reply EntryWriter::accept_add(Snapshot found, Clock::time_point asked) {
  written_ = {asked, sent_->entries.front().end, 0, true};
  return {std::move(found), asked};
}

Reply EntryWriter::add() {
  Reply reply = send(prepare_add());
  return accept_add(std::move(reply.snapshot), reply.asked);
}

Server::Write EntryWriter::entry_word(milliseconds length) const {
  Entry entry = entry_of(lock_request_, token_);
  entry.end = end_when_sent;
  entry.notify_address = std::string(address_when_sent);  // g++ 12 warns falsely about assign()
  Server::Write write{.key = &lock_->key, .how = Server::How::append, .wait = length};
  append_entry_word(write.words, entry);
  return write;
}

Reply EntryWriter::enter(milliseconds length) {
  Server::Write write = entry_word(length);
  write.stored = &stored_;
  write.is_sent_once = true;
  Reply reply = send(write);
  written_ = {.started = reply.asked, .end = reply.snapshot.end};
  return reply;
}

Reply EntryWriter::enter_or_add(milliseconds length) {
  Server::Write write = prepare_add();
  write.how = Server::How::append_or_add;
  write.words = entry_word(length).words;
  write.wait = length;
  write.is_sent_once = true;
  Reply reply = send(write);
  if (reply.snapshot.as_sent) return accept_add(std::move(reply.snapshot), reply.asked);
  written_ = {.started = reply.asked, .end = reply.snapshot.end};
  return reply;
}

Reply EntryWriter::extend(const Entry& own, milliseconds length) {
  Server::Write write{
      .key = &lock_->key, .how = Server::How::append, .wait = length, .stored = &stored_};
  append_lease_word(write.words, token_, end_when_sent);
  Reply reply = send(write);
  written_ = {.started = reply.asked, .end = reply.snapshot.end, .count = own.count + 1};
  return reply;
}

Reply EntryWriter::append(std::string words) {
  return send({.key = &lock_->key,
               .how = Server::How::append,
               .words = std::move(words),
               .stored = &stored_});
}

Reply EntryWriter::replace(Record record, const Cas& cas) {
  sent_ = std::move(record);
  sent_->words = sent_->entries.size();
  const milliseconds lease = lock_->options.timeout;
  Lifetime lifetime{{}, lease, std::max(max_lifetime(lease), same_lifetime(*sent_).item)};
  const Entry* const own = sent_->find(token_);
  const bool holds = own != nullptr && sent_->holds(token_);
  if (holds) {
    lifetime.holder = token_;
    if (sent_->entries.size() == 1) lifetime.item = lease_lifetime(token_, *lock_).item;
  }
  Reply reply = send({.key = &lock_->key,
                      .how = Server::How::cas,
                      .record = &*sent_,
                      .lifetime = lifetime,
                      .cas = cas,
                      .stored = &stored_});
  if (holds) written_ = {reply.asked, own->end, own->count, true};
  return reply;
}

std::optional<Record> EntryWriter::take_record(Reply& reply) {
  if (reply.record) return std::exchange(reply.record, std::nullopt);
  // Nearly always, this is the record that was just sent.
  if (reply.snapshot.as_sent) return std::exchange(sent_, std::nullopt);
  return Record::parse(reply.snapshot.lock->value);
}

}  // namespace memcachedlock::detail
