#include "packet.hpp"
#include "protocol.hpp"

namespace memcachedlock::model {

namespace {

struct ErrorStatus {
  std::uint64_t status;
  const char* text;
};
constexpr ErrorStatus not_found{0x01, "Not found"};
constexpr ErrorStatus key_exists{0x02, "Data exists for key."};
constexpr ErrorStatus not_stored{0x05, "Not stored."};
constexpr ErrorStatus unknown_command{0x81, "Unknown command"};

/// Executes one binary protocol request and appends its responses to the output.
class RequestHandler {
 public:
  RequestHandler(Store& store, Packet request, std::string& output)
      : store_(store), request_(std::move(request)), output_(output) {}

  ExecutedCommand execute() {
    switch (request_.opcode) {
      case Opcode::set:
      case Opcode::set_quiet:
        return write(StorageVerb::set, "set", not_stored);
      case Opcode::add:
      case Opcode::add_quiet:
        return write(StorageVerb::add, "add", key_exists);
      case Opcode::replace:
      case Opcode::replace_quiet:
        return write(StorageVerb::replace, "replace", not_found);
      case Opcode::append:
      case Opcode::append_quiet:
        return write(StorageVerb::append, "append", not_stored);
      case Opcode::get_key:
      case Opcode::get_key_quiet:
        return get();
      case Opcode::remove:
        store_.remove(request_.key) ? respond({}) : respond_with_error(not_found);
        return {"delete", request_.key};
      case Opcode::stat: {
        const auto stats = store_.statistics(request_.key);
        for (const auto& [name, value] : stats) respond({.key = name, .value = value});
        stats.empty() ? respond_with_error(not_found) : respond({});
        return {"stats", request_.key};
      }
      case Opcode::version:
        respond({.value = std::string(Store::version)});
        return {"version"};
      case Opcode::noop:
        respond({});
        return {"noop"};
      case Opcode::quit:
      case Opcode::quit_quiet:
        if (!is_quiet()) respond({});
        return {"quit"};
    }
    respond_with_error(unknown_command);
    return {"unknown"};
  }

 private:
  /// A quiet write gets a response only if it fails, and a quiet read only if it finds the item.
  [[nodiscard]] bool is_quiet() const {
    return request_.opcode == Opcode::get_key_quiet || request_.opcode >= Opcode::set_quiet;
  }

  void respond(Packet packet) {
    packet.magic = Packet::response;
    packet.opcode = request_.opcode;
    packet.opaque = request_.opaque;
    output_ += packet.bytes();
  }

  void respond_with_error(ErrorStatus error) {
    respond({.status = error.status, .value = error.text});
  }

  ExecutedCommand get() {
    if (const Item* const item = store_.get(request_.key)) {
      respond({.cas = item->cas,
               .extras = to_big_endian(item->flags, 4),
               .key = request_.key,
               .value = item->value});
    } else if (!is_quiet()) {
      respond({.status = not_found.status, .key = request_.key});
    }
    return {"gets", request_.key};
  }

  /// Executes a storage command. A request with a nonzero CAS ID is treated as `cas`, regardless of
  /// its opcode.
  ExecutedCommand write(StorageVerb verb, const char* command_name,
                        ErrorStatus error_if_not_stored) {
    const bool is_cas = request_.cas != 0;
    // The extras contain the flags in the upper 32 bits and the expiry in the lower 32 bits.
    const std::uint64_t extras = from_big_endian(request_.extras);
    const StoreResult result =
        store_.write({is_cas ? StorageVerb::cas : verb, request_.key, request_.value,
                      static_cast<std::uint32_t>(extras >> 32U), static_cast<std::uint32_t>(extras),
                      request_.cas});
    if (result == StoreResult::stored && !is_quiet()) respond({.cas = store_.last_cas()});
    if (result == StoreResult::not_stored) respond_with_error(error_if_not_stored);
    if (result == StoreResult::exists) respond_with_error(key_exists);
    if (result == StoreResult::not_found) respond_with_error(not_found);
    return {is_cas ? "cas" : command_name, request_.key, to_string(result)};
  }

  Store& store_;
  const Packet request_;
  std::string& output_;
};

}  // namespace

std::optional<ExecutedCommand> execute_next_binary_command(Store& store, std::string& input,
                                                           std::string& output) {
  std::optional<Packet> request = Packet::take(input);
  if (!request) return std::nullopt;
  return RequestHandler(store, *std::move(request), output).execute();
}

}  // namespace memcachedlock::model
