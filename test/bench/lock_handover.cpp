/// Measures how long a clean lock takes from one node to the other, beside the bare TCP round trip that it needs:
///
///     lock_handover [SECONDS [SPIN_MICROSECONDS]]
///
/// Two processes of this machine, each with the links and the lock manager that a mount has, and nothing else. Each
/// asks for the same lock, exclusively, keeps it until it is told that the other one waits, and asks again. The round
/// trips are of one byte, by blocking calls, between the same two processes.
#include <array>
#include <chrono>
#include <cstdlib>

#include <fmt/format.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/event_loop.h"
#include "base/file_descriptor.h"
#include "dlm/cluster/net/tls_links.h"
#include "dlm/lock_manager.h"

using namespace corral;

namespace {

[[noreturn]] void give_up(const std::string& why) {
  fmt::print(stderr, "lock_handover: {}\n", why);
  std::exit(1);
}

/// What the two processes tell each other beside what is measured.
template <class T>
T exchange(int other, T own) {
  T its{};
  if (write(other, &own, sizeof(own)) != sizeof(own) || read(other, &its, sizeof(its)) != sizeof(its))
    give_up("the other process has ended");
  return its;
}

cluster::Address loopback() {
  cluster::Address address{};
  address[10] = address[11] = 0xFF;
  address[12] = 127;
  address[15] = 1;
  return address;
}

/// Round trips a second.
double bare_round_trips(int other, bool first, std::chrono::duration<double> enough) {
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t length = sizeof(address);
  FileDescriptor own(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
  auto* name = reinterpret_cast<sockaddr*>(&address);
  if (first && (bind(own.get(), name, length) != 0 || listen(own.get(), 1) != 0)) give_up("cannot listen");
  if (first) getsockname(own.get(), name, &length);
  const auto port = exchange(other, address.sin_port);
  if (first) {
    own = FileDescriptor(accept(own.get(), nullptr, nullptr));
  } else {
    address.sin_port = port;
    if (connect(own.get(), name, length) != 0) give_up("cannot connect");
  }
  const int yes = 1;
  setsockopt(own.get(), IPPROTO_TCP, TCP_NODELAY, &yes, sizeof(yes));
  char byte = 0;
  if (!first) {
    while (recv(own.get(), &byte, 1, 0) == 1)
      if (send(own.get(), &byte, 1, MSG_NOSIGNAL) != 1) break;
    return 0;
  }
  std::uint64_t count = 0;
  const auto begin = std::chrono::steady_clock::now();
  std::chrono::duration<double> took{};
  for (; took < enough; took = std::chrono::steady_clock::now() - begin, ++count)
    if (send(own.get(), &byte, 1, MSG_NOSIGNAL) != 1 || recv(own.get(), &byte, 1, 0) != 1) give_up("cannot send");
  return static_cast<double>(count) / took.count();
}

/// Has the lock until the other node waits for it, again and again.
class Taker final : dlm::LockListener {
 public:
  Taker(Executor& executor, dlm::LockManager& manager)
      : executor_(executor), wanted_(executor), lock_(manager, dlm::ResourceName(dlm::LockspaceId(1), "lock"), this) {}

  /// Returns how often it had the lock.
  Task<std::uint64_t> take_turns(Time end) {
    std::uint64_t turns = 0;
    for (; executor_.now() < end; ++turns) {
      other_waits_ = false;
      if (!co_await lock_.acquire(dlm::Mode::exclusive)) give_up("the lock was refused");
      while (!other_waits_ && executor_.now() < end)
        co_await wanted_.wait_until(end);
      if (!co_await lock_.release()) give_up("the lock cannot be given up");
    }
    co_return turns;
  }

 private:
  void blocking(dlm::Lock&, dlm::Mode) override {
    other_waits_ = true;
    wanted_.notify_all();
  }

  Executor& executor_;
  Signal wanted_;
  bool other_waits_ = false;
  dlm::Lock lock_;
};

/// Returns how often this node had the lock. Goes on to answer the other node until that is done, too.
Task<std::uint64_t> run_node(EventLoop& loop, dlm::LockManager& manager, int other, Duration enough) {
  Event done(loop.executor());
  const auto watch = loop.watch_readable(other, [&] {
    done.set();
    return EventLoop::Drained::all;
  });
  if (!watch) give_up(watch.error().describe());
  if (!co_await manager.wait_until_running()) give_up("the lock manager does not run");
  Taker taker(loop.executor(), manager);
  const std::uint64_t turns = co_await taker.take_turns(loop.clock().now() + enough);
  if (write(other, &turns, sizeof(turns)) != sizeof(turns)) give_up("the other process has ended");
  co_await done.wait();
  co_return turns;
}

std::uint64_t turns_of(int other, bool first, Duration enough, Duration spin) {
  EventLoop loop(spin);
  NullLogSink sink;
  cluster::LinkOptions options;
  options.cluster[0] = 1;
  auto links = cluster::TlsLinks::listen(loop, options, Logger(sink));
  if (!links) give_up(links.error().describe());
  const std::array<Member, 2> members{Member{NodeId(0), Incarnation(1)}, Member{NodeId(1), Incarnation(1)}};
  const std::uint16_t port = exchange(other, (*links)->port());
  Link& link = (*links)->open(members[first ? 0 : 1]);
  dlm::LockManager manager(loop.executor(), link, {}, Logger(sink));
  (*links)->set_peers({{members[first ? 1 : 0], {loopback()}, port}});
  manager.enter_view({.number = ViewNumber(1), .members = {members.begin(), members.end()}});
  return loop.run_until_done(run_node(loop, manager, other, enough));
}

}  // namespace

int main(int argc, char** argv) {
  const std::chrono::duration<double> enough(argc > 1 ? std::atof(argv[1]) : 2.0);
  const Duration spin = std::chrono::microseconds(argc > 2 ? std::atol(argv[2]) : 50);
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0) give_up("no sockets");
  const pid_t child = fork();
  const bool first = child != 0;
  const FileDescriptor other(ends[first ? 0 : 1]);
  close(ends[first ? 1 : 0]);
  const double round_trips = bare_round_trips(other.get(), first, enough);
  std::uint64_t all = turns_of(other.get(), first, std::chrono::duration_cast<Duration>(enough), spin);
  std::uint64_t its = 0;
  if (read(other.get(), &its, sizeof(its)) != sizeof(its)) give_up("the other process has ended");
  all += its;
  if (!first) return 0;
  waitpid(child, nullptr, 0);
  const double hand_overs = static_cast<double>(all) / enough.count();
  fmt::print("round trips of bare TCP   {:8.0f}/s {:6.1f} us\n", round_trips, 1e6 / round_trips);
  fmt::print("hand-overs of a lock      {:8.0f}/s {:6.1f} us\n", hand_overs, 1e6 / hand_overs);
  fmt::print("ratio                     {:8.2f}\n", round_trips / hand_overs);
  return 0;
}
