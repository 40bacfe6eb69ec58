#include "delayed_network.hpp"

#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <cstring>
#include <deque>
#include <optional>
#include <random>
#include <stdexcept>
#include <string_view>
#include <system_error>

#include "measure.hpp"
#include "support/child.hpp"

namespace {

using std::chrono::steady_clock;

struct Packet {
  steady_clock::time_point due;
  int device;
  std::string bytes;
};

template <class Result>
Result checked(Result result, const char* call) {
  if (result < 0) throw std::system_error(errno, std::generic_category(), call);
  return result;
}

/// Creates a TUN device in the current namespace, and returns its descriptor.
int create_device(const std::string& address) {
  const int device = checked(open("/dev/net/tun", O_RDWR | O_CLOEXEC), "open /dev/net/tun");
  ifreq request{};
  std::strcpy(request.ifr_name, "wire");
  request.ifr_flags = IFF_TUN | IFF_NO_PI;
  checked(ioctl(device, TUNSETIFF, &request), "TUNSETIFF");
  const std::string setup =
      "ip link set lo up && ip address add " + address + "/24 dev wire && ip link set wire up";
  if (std::system(setup.c_str()) != 0) throw std::runtime_error("command failed: " + setup);
  return device;
}

/// Returns the host to which an IPv4 packet is addressed, or nothing for other protocols.
std::optional<std::size_t> destination_of(std::string_view packet) {
  constexpr std::size_t last_address_byte = 19;
  if (packet.size() <= last_address_byte || packet[0] >> 4 != 4) return std::nullopt;
  return static_cast<unsigned char>(packet[last_address_byte]) - 1U;
}

timespec time_until(steady_clock::time_point due) {
  const long left = std::max(0L, std::chrono::nanoseconds(due - steady_clock::now()).count());
  return {.tv_sec = left / std::nano::den, .tv_nsec = left % std::nano::den};
}

/// Keeps busy clients and servers from adding to the delay, if real-time scheduling is permitted.
void request_punctual_wakeups() {
  prctl(PR_SET_TIMERSLACK, 1);
  sched_param parameters{};
  sched_getparam(0, &parameters);
  ++parameters.sched_priority;
  sched_setscheduler(0, SCHED_FIFO, &parameters);
}

}  // namespace

bool DelayedNetwork::is_permitted() {
  return ended_well(in_child(
      [] { return unshare(CLONE_NEWNET) == 0 && open("/dev/net/tun", O_RDWR | O_CLOEXEC) >= 0; }));
}

std::string DelayedNetwork::address_of(std::size_t host) {
  return "10.77.0." + std::to_string(host + 1);
}

DelayedNetwork::DelayedNetwork(std::size_t hosts) {
  for (std::size_t host = 0; host < hosts; ++host) {
    checked(unshare(CLONE_NEWNET), "unshare");
    namespaces_.push_back(
        checked(open("/proc/thread-self/ns/net", O_RDONLY | O_CLOEXEC), "open the namespace"));
    devices_.push_back(create_device(address_of(host)));
  }
  enter(0);
  relay_ = checked(in_child([this]() -> bool { relay_packets(); }), "fork");
}

DelayedNetwork::~DelayedNetwork() {
  kill(relay_, SIGKILL);
  waitpid(relay_, nullptr, 0);
  for (const int descriptor : devices_) close(descriptor);
  for (const int descriptor : namespaces_) close(descriptor);
}

void DelayedNetwork::enter(std::size_t host) const {
  checked(setns(namespaces_.at(host), CLONE_NEWNET), "setns");
}

void DelayedNetwork::relay_packets() const {
  if (!brief) request_punctual_wakeups();
  std::vector<pollfd> senders;
  for (const int device : devices_) senders.push_back({device, POLLIN, 0});
  std::deque<Packet> in_flight;
  std::minstd_rand random(std::random_device{}());
  std::array<char, 2048> buffer{};  // larger than the MTU
  for (;;) {
    while (!in_flight.empty() && in_flight.front().due <= steady_clock::now()) {
      const Packet& packet = in_flight.front();
      checked(write(packet.device, packet.bytes.data(), packet.bytes.size()), "write");
      in_flight.pop_front();
    }
    const timespec timeout = in_flight.empty() ? timespec{1, 0} : time_until(in_flight.front().due);
    if (ppoll(senders.data(), senders.size(), &timeout, nullptr) <= 0) continue;
    for (const pollfd& sender : senders) {
      if (sender.revents == 0) continue;
      const ssize_t size = checked(read(sender.fd, buffer.data(), buffer.size()), "read");
      const std::string bytes(buffer.data(), static_cast<std::size_t>(size));
      const auto host = destination_of(bytes);
      if (!host || *host >= devices_.size()) continue;

      const Impairment impairment =
          *host == 0 || sender.fd == devices_[0] ? impairment_->load() : Impairment{};
      if (random() % 100 < impairment.loss_percent) continue;
      const auto due = steady_clock::now() + one_way_->load() +
                       std::chrono::milliseconds(impairment.added_round_trip_ms / 2);
      in_flight.insert(std::ranges::upper_bound(in_flight, due, {}, &Packet::due),
                       {due, devices_[*host], bytes});
    }
  }
}
