// Divides a request into TLS records that memcached can read without stalling.
#pragma once

#include <cstddef>
#include <span>
#include <string_view>

#include "../net/tls_relay.hpp"
#include "item_write.hpp"

namespace memcachedlock::detail {

/// memcached before 1.6.39 stalls if one TLS record contains both the rest of a value and further
/// commands. A long request is therefore sent in parts, each of which ends at a TLS record
/// boundary.
///
/// Calls `send(writes, size, until)` for each part. The reads of `keys` belong to the last part,
/// for which `until` is `responded`.
template <class Send>
void split_into_tls_records(std::span<const ItemWrite> batch,
                            std::span<const std::string_view> keys, const Send& send) {
  // An upper bound on the protocol overhead of one write, in bytes.
  constexpr std::size_t command_overhead = 128;
  auto part_begin = batch.begin();
  std::size_t part_size = 0;
  const auto send_part = [&](auto end, TlsRelay::Until until) {
    send(std::span(part_begin, end), part_size, until);
    part_begin = end;
    part_size = 0;
  };

  for (auto request = batch.begin(); request != batch.end(); ++request) {
    if (request->command == ItemCommand::read) continue;
    const std::size_t write_size = command_overhead + 2 * request->key.size() +
                                   request->log_ops.size() + request->value.size();
    if (part_size > 0 && part_size + write_size > TlsRelay::max_tls_record_size)
      send_part(request, TlsRelay::Until::sent);
    part_size += write_size;
  }

  // memcached 1.5 also stalls if binary protocol reads cross a TLS record boundary.
  std::size_t size_with_reads = part_size;
  for (const std::string_view key : keys) size_with_reads += binary_key_overhead + key.size();
  if (part_size > 0 && size_with_reads > TlsRelay::max_tls_record_size)
    send_part(batch.end(), TlsRelay::Until::sent);
  send_part(batch.end(), TlsRelay::Until::responded);
}

}  // namespace memcachedlock::detail
