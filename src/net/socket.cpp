#include "net/socket.hpp"

#include <arpa/inet.h>
#include <fmt/format.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <condition_variable>
#include <cstring>
#include <functional>
#include <map>
#include <memory>
#include <system_error>
#include <thread>
#include <utility>

#include "base/failure.hpp"
#include "platform/clock.hpp"
#include "platform/mutex.hpp"
#include "platform/name_lookup.hpp"
#include "platform/process.hpp"
#include "platform/thread_guards.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

class Descriptor {
 public:
  explicit Descriptor(int number) noexcept : number_(number) {}
  ~Descriptor() {
    if (number_ >= 0) close(number_);
  }
  Descriptor(const Descriptor&) = delete;
  Descriptor& operator=(const Descriptor&) = delete;
  [[nodiscard]] int get() const noexcept { return number_; }
  int release() noexcept { return std::exchange(number_, -1); }

 private:
  int number_;
};

[[noreturn]] void fail(int error) {
  const bool is_absent = error == ECONNREFUSED || error == ENOENT;  // ENOENT: no Unix socket
  throw Failure(is_absent ? Failure::Kind::absent : Failure::Kind::disconnected,
                std::generic_category().message(error));
}

void wait(int descriptor, short events, Clock::time_point deadline) {
  for (;;) {
    const auto left = std::chrono::ceil<milliseconds>(deadline - Clock::now());
    if (left.count() <= 0) throw Failure(Failure::Kind::timeout, "no answer in time");
    pollfd one{descriptor, events, 0};
    const int ready =
        poll(&one, 1, static_cast<int>(std::min<milliseconds::rep>(left.count(), 1'000)));
    if (ready > 0) return;
    if (ready < 0 && errno != EINTR) fail(errno);
  }
}

int connect_to(const sockaddr* address, socklen_t length, milliseconds limit) {
  Descriptor made(socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
  if (made.get() < 0) fail(errno);
  int error = ::connect(made.get(), address, length) != 0 ? errno : 0;
  if (error == EINPROGRESS) {
    wait(made.get(), POLLOUT, Clock::now() + limit);
    socklen_t size = sizeof error;
    getsockopt(made.get(), SOL_SOCKET, SO_ERROR, &error, &size);
  }
  // A connection that was reset has been made, however early the reset came.
  if (error != 0 && error != ECONNRESET) fail(error);
  return made.release();
}

int connect_to(const std::string& numeric, std::uint16_t port, milliseconds limit) {
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
  addrinfo* found = nullptr;
  const int code = getaddrinfo(numeric.c_str(), fmt::format("{}", port).c_str(), &hints, &found);
  if (code != 0) throw Failure(Failure::Kind::disconnected, gai_strerror(code));
  const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> owner(found, &freeaddrinfo);
  return connect_to(found->ai_addr, found->ai_addrlen, limit);
}

/// Returns the address and a connection to it. Each address gets an equal part of the time that is
/// left.
std::pair<std::string, int> connect_to_first(const std::vector<std::string>& addresses,
                                             std::uint16_t port, Clock::time_point deadline) {
  for (std::size_t at = 0;; ++at) {
    const auto left = std::chrono::ceil<milliseconds>(deadline - Clock::now());
    const auto addresses_left = static_cast<milliseconds::rep>(addresses.size() - at);
    try {
      return {addresses[at], connect_to(addresses[at], port, left / addresses_left)};
    } catch (const Failure&) {
      if (addresses_left == 1) throw;
    }
  }
}

}  // namespace

RawSocket::RawSocket(const ServerAddress& server, milliseconds limit) {
  if (server.is_unix_socket()) {
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    std::memcpy(address.sun_path, server.host.data(), server.host.size());
    descriptor_ = connect_to(reinterpret_cast<const sockaddr*>(&address), sizeof address, limit);
  } else {
    const auto deadline = Clock::now() + limit;
    descriptor_ = connect_to_first(resolve(server.host, limit), server.port, deadline).second;
  }
}

RawSocket::~RawSocket() {
  const NoCancellation meanwhile;
  close(descriptor_);
}

void RawSocket::send(std::string_view text, Clock::time_point deadline) const {
  while (!text.empty()) {
    wait(descriptor_, POLLOUT, deadline);
    const ssize_t sent = ::send(descriptor_, text.data(), text.size(), MSG_NOSIGNAL);
    if (sent > 0) {
      text.remove_prefix(static_cast<std::size_t>(sent));
    } else if (errno != EINTR && errno != EAGAIN) {
      fail(errno);
    }
  }
}

bool RawSocket::receive(std::string& text, Clock::time_point deadline) const {
  for (;;) {
    wait(descriptor_, POLLIN, deadline);
    std::array<char, 8'192> bytes;  // NOLINT(*-member-init): only what was received is read
    const ssize_t count = recv(descriptor_, bytes.data(), bytes.size(), 0);
    if (count > 0) text.append(bytes.data(), static_cast<std::size_t>(count));
    if (count >= 0) return count > 0;
    if (errno != EINTR && errno != EAGAIN) fail(errno);
  }
}

std::string reachable_address(const std::string& host, std::uint16_t port, milliseconds limit) {
  const auto deadline = Clock::now() + limit;
  std::vector<std::string> addresses = resolve(host, limit);
  if (addresses.size() == 1) return std::move(addresses.front());
  auto [address, descriptor] = connect_to_first(addresses, port, deadline);
  close(descriptor);
  return address;
}

namespace {

struct Answer {
  std::vector<std::string> addresses;
  std::string error;
};

Answer call_getaddrinfo(const std::string& host, int flags) {
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = flags;
  addrinfo* found = nullptr;
  const int code = getaddrinfo(host.c_str(), nullptr, &hints, &found);
  if (code != 0) {
    return {{}, code == EAI_SYSTEM ? std::generic_category().message(errno) : gai_strerror(code)};
  }
  const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> owner(found, &freeaddrinfo);
  std::vector<std::pair<int, std::string>> all;
  for (const addrinfo* one = found; one != nullptr; one = one->ai_next) {
    std::array<char, NI_MAXHOST> text{};
    if (getnameinfo(one->ai_addr, one->ai_addrlen, text.data(), text.size(), nullptr, 0,
                    NI_NUMERICHOST) == 0) {
      all.emplace_back(one->ai_family == AF_INET ? 4 : 6, text.data());
    }
  }
  std::sort(all.begin(), all.end());
  all.erase(std::unique(all.begin(), all.end()), all.end());
  Answer answer;
  for (auto& one : all) answer.addresses.push_back(std::move(one.second));
  if (answer.addresses.empty()) answer.error = "it has no address";
  return answer;
}

/// One call of the system's resolver. All threads that need this name wait for it.
struct Lookup {
  Mutex mutex;
  std::condition_variable_any answered;
  bool done MCL_GUARDED_BY(mutex) = false;
  Answer answer MCL_GUARDED_BY(mutex);
};

struct Lookups {
  Mutex mutex;
  std::map<std::string, std::shared_ptr<Lookup>> under_way MCL_GUARDED_BY(mutex);

  static Lookups& instance() {
    static constinit PerProcessForever<Lookups> all;
    return all.get();
  }

  /// `joined` means that another thread began the look-up, perhaps before DNS was corrected.
  std::shared_ptr<Lookup> begin(const std::string& host, bool& joined) {
    const MutexLock lock(mutex);
    std::shared_ptr<Lookup>& lookup = under_way[host];
    joined = lookup != nullptr;
    if (joined) return lookup;
    lookup = std::make_shared<Lookup>();
    try {
      // The new thread inherits the mask, because signals are for the program's own threads.
      const SignalMask none;
      std::thread([this, host, mine = lookup] { run(host, *mine); }).detach();
    } catch (const std::exception& error) {  // no thread, or no memory
      under_way.erase(host);
      throw Failure(
          Failure::Kind::disconnected,
          fmt::format("no thread can be made to look up the name ({}); raise the limit of "
                      "threads",
                      error.what()));
    }
    return lookup;
  }

 private:
  void run(const std::string& host, Lookup& lookup) {
    Answer answer;
    const auto look_up = [&] {
      try {
        answer = call_getaddrinfo(host, AI_ADDRCONFIG);
      } catch (const std::exception&) {
        answer.error = "no memory";
      }
    };
    NameLookup::run(std::cref(look_up));  // by reference, which needs no memory
    {
      const MutexLock lock(mutex);
      under_way.erase(host);  // later callers begin a new look-up
    }
    {
      const MutexLock lock(lookup.mutex);
      lookup.answer = std::move(answer);
      lookup.done = true;
    }
    lookup.answered.notify_all();
  }
};

}  // namespace

bool is_name(const std::string& host) {
  in_addr address{};
  return inet_pton(AF_INET, host.c_str(), &address) != 1 && host.find(':') == std::string::npos &&
         host != "localhost";
}

std::vector<std::string> resolve(const std::string& host, std::chrono::milliseconds limit) {
  in_addr address{};
  if (inet_pton(AF_INET, host.c_str(), &address) == 1) return {host};
  if (host.find(':') != std::string::npos) {  // IPv6, perhaps with a scope
    Answer numeric = call_getaddrinfo(host, AI_NUMERICHOST);
    if (!numeric.addresses.empty()) return std::move(numeric.addresses);
  }
  const auto deadline = Clock::now() + limit;
  for (;;) {
    bool joined = false;
    const auto lookup = Lookups::instance().begin(host, joined);
    const MutexLock lock(lookup->mutex);
    while (!lookup->done) {
      if (Clock::now() >= deadline) {
        throw Failure(
            Failure::Kind::timeout,
            fmt::format("the name \"{}\" was not resolved within {} ms; look at DNS, or give the "
                        "address",
                        host, limit.count()));
      }
      lookup->answered.wait_until(lookup->mutex, deadline);
    }
    if (!lookup->answer.addresses.empty()) return lookup->answer.addresses;
    if (joined) continue;
    throw Failure(Failure::Kind::disconnected,
                  fmt::format("the name \"{}\" does not resolve ({}); correct it in the list of "
                              "servers, or in DNS or /etc/hosts",
                              host, lookup->answer.error));
  }
}

}  // namespace memcachedlock::detail
