// Reads and writes the server's item, which each server keeps of itself (wire/server_metadata.hpp).
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "../wire/server_metadata.hpp"
#include "memcachedlock/key.hpp"
#include "server.hpp"

namespace memcachedlock::detail {

/// Reads the server's item. `key` is for errors.
Snapshot read_metadata(Server& server, std::string_view key,
                       std::chrono::milliseconds limit = Server::no_limit);
/// Returns the item to write, or nothing to leave it as it is. `created_at` is the latest time that
/// the server's clock may show.
using MetadataFactory = std::function<std::optional<ServerMetadata>(const ClockReading& reading,
                                                                    std::int64_t created_at)>;
/// Replaces the server's item if it still has the CAS id `replaced`. Without `replaced`, adds an
/// item if there is none. Returns the item that the server has afterwards. The item stays for
/// `lifetime`, or for good.
///
/// Clients of earlier versions use an item of their own, which gets the same number and longest
/// lease. So tokens rise whichever version the holders have, and after a restart all clients wait
/// for the leases of all versions.
Snapshot write_metadata(Server& server, std::string_view key, const MetadataFactory& make,
                        const std::optional<Cas>& replaced,
                        std::optional<std::chrono::seconds> lifetime = {});
/// Removes the server's item. Only for a server without compare-and-swap.
void remove_metadata(Server& server, std::string_view key);

/// Whether locks may be granted by this item, because its list was checked with the other servers.
bool is_confirmed(const std::optional<VersionedMetadata>& versioned);
/// The id of an item; 0 if there is none, or if this version can't read it.
std::uint64_t id_of(const std::optional<VersionedMetadata>& versioned);
/// Replaces the server's item if it still has the CAS id `replaced`. Returns the item that the
/// server has afterwards. `key` is for errors.
Snapshot replace_metadata(Server& server, std::string_view key, const ServerMetadata& metadata,
                          const Cas& replaced);
/// Applies `change` to the server's item, which was read as `versioned`, until that changes
/// nothing. Does nothing if the server has no item. Throws Unavailable, ServerError.
void update_metadata(Server& server, const Key& key, std::optional<VersionedMetadata> versioned,
                     const std::function<void(ServerMetadata&)>& change);
/// Whether the text of a server list names this server.
bool names_server(std::string_view list, std::string_view server);

/// Errors show at most this many bytes of an item that this version can't read.
constexpr std::size_t max_excerpt_size = 120;
/// Returns the first bytes of such an item in printable form.
std::string printable_prefix(std::string_view text);
/// Throws the ServerError for an item that this version can't read.
[[noreturn]] void reject_metadata(const Server& server, std::string_view text, const Key& key);
/// Throws ServerError, because the server does not have what was just stored. Its memory is divided
/// by the size of items, so other keys may still fit.
[[noreturn]] void raise_out_of_memory(const Server& server, const Key& key);
/// Throws that error for the server's own item, without which no key can be locked.
[[noreturn]] void raise_metadata_not_stored(Server& server, const Key& key);
/// Throws the ServerError of a server that runs without compare-and-swap.
[[noreturn]] void raise_no_cas(Server& server, const Key& key);

}  // namespace memcachedlock::detail
