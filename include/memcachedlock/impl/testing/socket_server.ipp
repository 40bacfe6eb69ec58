#include "socket_server.hpp"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <utility>
#include <vector>

#include "../base/failure.hpp"
#include "../platform/thread_guards.hpp"

namespace memcachedlock::model {

namespace {

int checked(int result) {
  if (result >= 0) return result;
  throw std::system_error(errno, std::generic_category(), "memcachedlock::testing::Server");
}

constexpr int socket_flags = SOCK_NONBLOCK | SOCK_CLOEXEC;

}  // namespace

SocketServer::SocketServer(std::string path, StartupConfig startup, Hook after_command)
    : path_(std::move(path)),
      after_command_(std::move(after_command)),
      store_(startup),
      wake_up_(checked(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC))),
      listener_(checked(socket(AF_UNIX, SOCK_STREAM | socket_flags, 0))) {
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  path_.copy(address.sun_path, sizeof address.sun_path - 1);
  checked(bind(listener_.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address));
  checked(listen(listener_.get(), SOMAXCONN));
}

SocketServer::~SocketServer() { unlink(path_.c_str()); }

// A forked child may hold a copy of the descriptor, so close() alone would not terminate the
// connection.
SocketServer::Connection::~Connection() { shutdown(socket.get(), SHUT_RDWR); }

void SocketServer::resume() {
  if (!is_paused()) return;
  // The new thread inherits a mask that blocks signals, so that it does not receive those meant for
  // the application.
  const detail::SignalMask blocked_signals;
  thread_ = std::jthread([this](const std::stop_token& stop) { serve(stop); });
}

Store& SocketServer::store() {
  store_.set_clock((std::chrono::steady_clock::now() - started_) / std::chrono::seconds(1));
  return store_;
}

void SocketServer::serve(const std::stop_token& stop) {
  eventfd_t stale_wakeups = 0;
  eventfd_read(wake_up_.get(), &stale_wakeups);
  const std::stop_callback wake(stop, [&] { eventfd_write(wake_up_.get(), 1); });
  while (!stop.stop_requested()) {
    std::vector<pollfd> watched;
    for (const Connection& connection : connections_) {
      const short events = connection.unsent.empty() ? POLLIN : POLLIN | POLLOUT;
      watched.push_back({connection.socket.get(), events, 0});
    }
    watched.push_back({wake_up_.get(), POLLIN, 0});
    watched.push_back({listener_.get(), POLLIN, 0});
    if (poll(watched.data(), watched.size(), -1) < 0) continue;
    auto result = watched.begin();
    connections_.remove_if(
        [&](Connection& connection) { return (result++)->revents != 0 && !serve(connection); });
    if (watched.back().revents == 0) continue;
    const int accepted_fd = accept4(listener_.get(), nullptr, nullptr, socket_flags);
    if (accepted_fd < 0) continue;
    connections_.emplace_back(accepted_fd, store_);
    store_.count("total_connections");
  }
}

bool SocketServer::serve(Connection& connection) {
  std::string bytes;
  try {
    if (!connection.socket.receive_now(bytes)) return false;
  } catch (const detail::Failure&) {
    return false;
  }
  if (!bytes.empty()) {
    Store& items = store();
    connection.session.receive(bytes);
    while (const auto executed = connection.session.advance()) after_command_(items, *executed);
    connection.unsent += connection.session.take_output();
  }
  // A failed send() is ignored, so that the next iteration still reads the remaining commands of a
  // client that has disconnected.
  const ssize_t sent = send(connection.socket.get(), connection.unsent.data(),
                            connection.unsent.size(), MSG_NOSIGNAL);
  if (sent > 0) connection.unsent.erase(0, static_cast<std::size_t>(sent));
  return !connection.session.has_quit();
}

}  // namespace memcachedlock::model
