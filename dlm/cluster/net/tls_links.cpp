#include "dlm/cluster/net/tls_links.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"
#include "dlm/cluster/access/tls_clone_detector.h"
#include "dlm/cluster/net/address.h"
#include "dlm/cluster/net/tcp_socket.h"
#include "dlm/cluster/net/tls_conversation.h"

namespace corral::cluster {

using ondisk::be32;
using ondisk::be64;
using ondisk::view;

namespace {

constexpr std::uint64_t kListener = 0;
constexpr std::size_t kReadBytes = 65536;
/// Events handled before others get their turn.
constexpr int kEventsPerDrain = 64;
/// What a stranger may send until its greeting is whole: a handshake and the greeting.
constexpr std::size_t kStrangerBytesMax = 16384;

constexpr std::uint8_t kGreeting = 0xFF;
constexpr std::uint32_t kGreetingMagic = 0x434F524C;  // "CORL"

struct Greeting {
  be32 magic;
  be32 version;
  be32 from_node;
  be32 to_node;
  be64 from_incarnation;
  be64 to_incarnation;
};
static_assert(sizeof(Greeting) == 32);

}  // namespace

struct TlsLinks::Connection {
  Connection(std::uint64_t n, FileDescriptor s, const TlsKey& key, TlsStream::Side connection_side)
      : number(n), socket(std::move(s)), side(connection_side), tls(key, connection_side) {}

  std::uint64_t number;
  FileDescriptor socket;
  TlsStream::Side side;
  TlsStream tls;
  Member peer{};              ///< of a client's side from the begin, else once it has said so
  Address address{};          ///< of a client's side: where it connects to
  bool probe = false;         ///< only asks whether a process listens there
  bool refused = false;       ///< the host says that none does
  bool greeted = false;       ///< our greeting was sent
  std::uint32_t version = 0;  ///< of this side's greeting
  bool established = false;   ///< both sides have greeted
  bool told = false;          ///< users know of it
  bool broken = false;
  bool watching_writable = false;
  std::size_t stranger_bytes = 0;
  Time deadline{};
  std::vector<std::byte> received;  ///< plain bytes that are no whole frame yet
  std::vector<std::byte> output;
  std::size_t output_sent = 0;
  SegmentCounts counted;
};

struct TlsLinks::PeerState {
  Peer peer;
  std::size_t next_address = 0;
  Time next_attempt{};
  std::uint64_t connection = 0;         ///< established, greeting, or a probe; 0: none
  std::optional<Address> reached_at;    ///< of the last connection that was established
  std::uint32_t packet_bytes = 0;       ///< of the same
  std::optional<Address> reached_from;  ///< of the same
  LinkQuality quality;
};

Result<std::unique_ptr<TlsLinks>> TlsLinks::listen(EventLoop& loop, LinkOptions options, Logger log) {
  TRY(FileDescriptor listener, listen_on(options.port));
  TRY(std::unique_ptr<TlsLinks> links, inherit(loop, options, std::move(log), std::move(listener)));
  TRY_VOID(links->start_accepting());
  return links;
}

Result<> TlsLinks::start_accepting() {
  epoll_event event{.events = EPOLLIN, .data = {.u64 = kListener}};
  if (!accepts_ && epoll_ctl(poll_.get(), EPOLL_CTL_ADD, listener_.get(), &event) != 0) return fail(errno);
  accepts_ = true;
  return {};
}

Result<std::unique_ptr<TlsLinks>> TlsLinks::inherit(EventLoop& loop, LinkOptions options, Logger log,
                                                    FileDescriptor listener) {
  FileDescriptor poll(epoll_create1(EPOLL_CLOEXEC));
  if (!poll) return fail(errno, "cannot make an epoll instance: {}", std::strerror(errno));
  const std::uint16_t port = port_of(listener.get());
  std::unique_ptr<TlsLinks> links(
      new TlsLinks(loop, options, std::move(log), std::move(listener), std::move(poll), port));
  TRY(links->watch_, loop.watch_readable(links->poll_.get(), [self = links.get()] { return self->drain(); }));
  links->scope_.spawn(links->work());
  return links;
}

TlsLinks::TlsLinks(EventLoop& loop, LinkOptions options, Logger log, FileDescriptor listener, FileDescriptor poll,
                   std::uint16_t port)
    : loop_(loop),
      options_(options),
      log_(std::move(log)),
      key_(options_.cluster, options_.secret),
      listener_(std::move(listener)),
      poll_(std::move(poll)),
      port_(port),
      work_(loop.executor()),
      scope_(loop.executor()) {}

TlsLinks::~TlsLinks() = default;

Link& TlsLinks::open(Member self) {
  CHECK_INVARIANT(!open_);
  self_ = self;
  open_ = true;
  if (const Result<> started = start_accepting(); !started)
    log_.error("cannot accept connections: {}", started.error().describe());
  return *this;
}

void TlsLinks::close() {
  open_ = false;
  users_ = {};
  peers_.clear();
  connections_.clear();
}

void TlsLinks::set_peers(std::vector<Peer> peers) {
  std::map<Member, PeerState> kept;
  for (Peer& peer : peers) {
    auto known = peers_.find(peer.member);
    PeerState state = known != peers_.end() ? std::move(known->second) : PeerState{};
    state.peer = std::move(peer);
    kept.emplace(state.peer.member, std::move(state));
  }
  peers_ = std::move(kept);
  for (auto& [number, connection] : connections_) {
    if (connection->peer.incarnation && !peers_.contains(connection->peer))
      fail_connection(*connection, "it is no longer a peer");
  }
  work_.notify_all();
}

std::uint32_t TlsLinks::version_with(Member peer) const {
  const auto known = peers_.find(peer);
  const auto found = known != peers_.end() ? connections_.find(known->second.connection) : connections_.end();
  return found != connections_.end() ? found->second->version : 0;
}

std::uint32_t TlsLinks::packet_bytes(Member peer) const {
  const auto found = peers_.find(peer);
  return found != peers_.end() ? found->second.packet_bytes : 0;
}

/// For a peer to which this process has had no connection, as after an upgrade with the cable pulled.
bool TlsLinks::has_carrier_towards(const Peer& peer) {
  bool has_carrier = peer.addresses.empty();
  for (const Address& remote : peer.addresses) {
    const std::optional<Address> local = local_address_towards(remote, peer.port);
    if (!local) continue;
    has_carrier = carriers_.has_carrier(*local) || has_carrier;
    carriers_.check(*local);
  }
  return has_carrier;
}

LinkQuality TlsLinks::quality(Member peer) {
  const auto known = peers_.find(peer);
  if (known == peers_.end()) return {};
  PeerState& state = known->second;
  bool is_well = false;
  if (const auto found = connections_.find(state.connection); found != connections_.end() && found->second->told) {
    const SegmentCounts now = segment_counts_of(found->second->socket.get());
    const SegmentCounts before = std::exchange(found->second->counted, now);
    state.quality.segments += now.sent - before.sent;
    state.quality.retransmitted += now.retransmitted - before.retransmitted;
    is_well = now.retransmitted == before.retransmitted && state.quality.has_carrier;
  }
  if (!state.reached_from) {
    state.quality.has_carrier = has_carrier_towards(state.peer);
    return state.quality;
  }
  state.quality.has_carrier = carriers_.has_carrier(*state.reached_from);
  if (!is_well) carriers_.check(*state.reached_from);
  return state.quality;
}

std::size_t TlsLinks::strangers() const {
  return static_cast<std::size_t>(std::ranges::count_if(connections_, [](const auto& entry) {
    const Connection& one = *entry.second;
    return one.side == TlsStream::Side::server && !one.established && !one.broken;
  }));
}

bool TlsLinks::send(Member to, LinkChannel channel, std::vector<std::byte> message) {
  CHECK_INVARIANT(message.size() <= kLinkMessageBytesMax);
  auto peer = peers_.find(to);
  if (peer == peers_.end() || peer->second.connection == 0) return false;
  auto found = connections_.find(peer->second.connection);
  if (found == connections_.end()) return false;
  Connection& connection = *found->second;
  if (!connection.told || connection.broken) return false;
  send_frame(connection, static_cast<std::uint8_t>(channel), message);
  if (connection.output.size() - connection.output_sent > kLinkQueueBytesMax)
    fail_connection(connection, "the send queue is full");
  work_.notify_all();
  return true;
}

void TlsLinks::send_frame(Connection& connection, std::uint8_t kind, std::span<const std::byte> payload) {
  connection.tls.send(make_frame(kind, payload));
  connection.tls.take_output(connection.output);
}

void TlsLinks::send_greeting(Connection& connection) {
  connection.version = peers_.at(connection.peer).peer.protocol;
  Greeting greeting{.magic = kGreetingMagic,
                    .version = connection.version,
                    .from_node = self_.node.value,
                    .to_node = connection.peer.node.value,
                    .from_incarnation = self_.incarnation.value,
                    .to_incarnation = connection.peer.incarnation.value};
  connection.greeted = true;
  send_frame(connection, kGreeting, std::as_bytes(std::span(&greeting, 1)));
}

TlsLinks::Connection& TlsLinks::add(FileDescriptor socket, TlsStream::Side side) {
  set_option(socket.get(), IPPROTO_TCP, TCP_NODELAY, 1);
  set_option(socket.get(), IPPROTO_TCP, TCP_USER_TIMEOUT,
             static_cast<int>(options_.stall_timeout / std::chrono::milliseconds(1)));
  const std::uint64_t number = next_number_++;
  auto connection = std::make_unique<Connection>(number, std::move(socket), key_, side);
  connection->deadline = loop_.clock().now() + options_.greeting_timeout;
  connection->tls.take_output(connection->output);
  // A socket that is connecting becomes writable when the connection is established.
  connection->watching_writable = side == TlsStream::Side::client;
  epoll_event event{.events = EPOLLIN | (connection->watching_writable ? EPOLLOUT : 0u), .data = {.u64 = number}};
  if (epoll_ctl(poll_.get(), EPOLL_CTL_ADD, connection->socket.get(), &event) != 0) connection->broken = true;
  return *connections_.emplace(number, std::move(connection)).first->second;
}

void TlsLinks::accept_all() {
  for (int i = 0; i < kEventsPerDrain; ++i) {
    FileDescriptor socket(accept4(listener_.get(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (!socket) return;
    // Strangers beyond this number are closed at once. So are all before open() and after close().
    if (!open_ || strangers() >= kStrangersMax) continue;
    add(std::move(socket), TlsStream::Side::server);
    work_.notify_all();
  }
}

EventLoop::Drained TlsLinks::drain() {
  std::array<epoll_event, kEventsPerDrain> events;
  const int count = epoll_wait(poll_.get(), events.data(), kEventsPerDrain, 0);
  for (int i = 0; i < count; ++i) {
    const epoll_event& event = events[static_cast<std::size_t>(i)];
    // A copy: the kernel's structure is packed.
    const std::uint64_t number = event.data.u64;
    if (number == kListener) {
      accept_all();
      continue;
    }
    auto found = connections_.find(number);
    if (found == connections_.end() || found->second->broken) continue;
    if ((event.events & EPOLLOUT) != 0) {
      if (found->second->probe && (event.events & EPOLLERR) == 0) {
        fail_connection(*found->second, "a process is listening there");
        continue;
      }
      flush(*found->second);
    }
    if ((event.events & (EPOLLIN | EPOLLERR | EPOLLHUP)) == 0) continue;
    // A user's answer to what was received may have closed everything.
    found = connections_.find(number);
    if (found != connections_.end() && !found->second->broken) read_from(*found->second);
  }
  work_.notify_all();
  return EventLoop::Drained::all;
}

void TlsLinks::read_from(Connection& connection) {
  std::array<std::byte, kReadBytes> bytes;
  const ssize_t got = ::recv(connection.socket.get(), bytes.data(), bytes.size(), 0);
  if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (got < 0) return fail_connection(connection, errno);
  if (got == 0) return fail_connection(connection, "it has closed the connection");
  if (!connection.established) {
    connection.stranger_bytes += static_cast<std::size_t>(got);
    if (connection.stranger_bytes > kStrangerBytesMax && connection.side == TlsStream::Side::server)
      return fail_connection(connection, "it sent too much data before its greeting");
  }
  const Result<> result =
      connection.tls.receive(std::span(bytes).first(static_cast<std::size_t>(got)), connection.received);
  connection.tls.take_output(connection.output);
  // The alert tells a copy of the disk that its secret is outdated.
  if (!result && !connection.established) flush(connection);
  if (!result) return fail_connection(connection, result.error().describe());
  if (connection.side == TlsStream::Side::client && connection.tls.ready() && !connection.greeted) {
    // The peer keeps the connection that has greeted last, which need not be the one that this node would keep.
    std::uint64_t& chosen = peers_.at(connection.peer).connection;
    if (chosen != 0) return fail_connection(connection, "another address has replied sooner");
    chosen = connection.number;
    send_greeting(connection);
  }
  take_frames(connection);
}

void TlsLinks::take_frames(Connection& connection) {
  const std::uint64_t number = connection.number;
  std::size_t at = 0;
  // What users do with a frame may close this and every connection: looked up anew each time.
  for (;;) {
    auto found = connections_.find(number);
    if (found == connections_.end() || found->second->broken) return;
    std::vector<std::byte>& received = connection.received;
    const std::size_t left = received.size() - at;
    if (left < sizeof(FrameHead)) break;
    const FrameHead head = view<FrameHead>(received, at);
    const std::size_t most_of_stranger = head.kind == kAbsenceNote ? kAbsenceNoteBytesMax : sizeof(Greeting);
    const std::size_t most = connection.established ? kLinkMessageBytesMax : most_of_stranger;
    if (head.length > most)
      return fail_connection(connection, fmt::format("a message of {} bytes", head.length.value()));
    if (left < sizeof(FrameHead) + head.length) break;
    const auto payload = std::span<const std::byte>(received).subspan(at + sizeof(FrameHead), head.length);
    at += sizeof(FrameHead) + head.length;
    if (!connection.established && head.kind == kSlotQuery) return take_question(connection, payload);
    if (!connection.established && head.kind == kAbsenceNote) return take_absence_note(connection, payload);
    if (!connection.established) {
      if (head.kind != kGreeting || !take_greeting(connection, payload)) return;
      continue;
    }
    if (head.kind >= kChannels) return fail_connection(connection, fmt::format("a message of kind {}", head.kind));
    if (const std::vector<std::byte>& refusal = peers_.at(connection.peer).peer.refusal; !refusal.empty()) {
      // A peer that does not read must not fill the queue.
      if (connection.output_sent == connection.output.size())
        send_frame(connection, static_cast<std::uint8_t>(LinkChannel::membership), refusal);
    } else if (LinkUser* user = users_[head.kind]) {
      user->received(connection.peer, payload);
    }
  }
  connection.received.erase(connection.received.begin(), connection.received.begin() + static_cast<std::ptrdiff_t>(at));
}

/// False where the connection is not the one that either side wants; it is broken then.
bool TlsLinks::take_greeting(Connection& connection, std::span<const std::byte> frame) {
  const bool whole = frame.size() == sizeof(Greeting) && view<Greeting>(frame).magic == kGreetingMagic;
  if (!whole) return fail_connection(connection, "its greeting is invalid"), false;
  const auto& greeting = view<Greeting>(frame);
  const Member from{NodeId(greeting.from_node), Incarnation(greeting.from_incarnation)};
  const Member to{NodeId(greeting.to_node), Incarnation(greeting.to_incarnation)};
  const bool client = connection.side == TlsStream::Side::client;
  const bool wanted = to == self_ && (client ? from == connection.peer : from.node > self_.node);
  // The peer may know of us before we know of it: it will try again.
  if (!wanted || !peers_.contains(from))
    return fail_connection(connection, from.describe() + " is not expected here"), false;
  connection.peer = from;
  if (!client) {
    send_greeting(connection);
    // In a packet of its own: where only small ones arrive the peer is to learn at least that this node is there.
    flush(connection);
  }
  // Both nodes find the same version in each other's slot, unless one has read it before an upgrade.
  if (greeting.version != connection.version) {
    fail_connection(connection, fmt::format("it uses protocol version {}", greeting.version.value()));
    tell_users(&LinkUser::version_differs, from);
    return false;
  }
  establish(connection, from);
  return !connection.broken;
}

/// One question is all that such a connection is for: the asking program closes it, or its time runs out.
void TlsLinks::take_question(Connection& connection, std::span<const std::byte> frame) {
  const bool sound = connection.side == TlsStream::Side::server && frame.size() == sizeof(be32) && read_slot &&
                     view<be32>(frame) < kSlots;
  if (!sound) return fail_connection(connection, "its clone detection query is invalid");
  const NodeId slot(view<be32>(frame));
  connection.received.clear();
  scope_.spawn(answer(connection.number, slot));
}

/// Closing the connection tells the sender that its note has arrived.
void TlsLinks::take_absence_note(Connection& connection, std::span<const std::byte> frame) {
  std::optional<AbsenceNote> note = decode_absence_note(frame);
  if (note && connection.side == TlsStream::Side::server && on_absence_note) on_absence_note(*std::move(note));
  fail_connection(connection, "it has left its note");
}

Task<void> TlsLinks::answer(std::uint64_t connection, NodeId slot) {
  const Result<FoundSlot> found = co_await read_slot(slot);
  const auto asked_by = connections_.find(connection);
  if (asked_by == connections_.end() || asked_by->second->broken) co_return;
  std::vector<std::byte> record;
  if (found && found->slot) {
    record.resize(kRecordBytes);
    encode_slot(*found->slot, record);
    record.resize(kSlotRecordBytes);
  }
  send_frame(*asked_by->second, kSlotQuery, record);
  work_.notify_all();
}

void TlsLinks::establish(Connection& connection, Member peer) {
  connection.established = true;
  PeerState& state = peers_.at(peer);
  auto older = connections_.find(state.connection);
  if (older != connections_.end() && older->second.get() != &connection) {
    // The peer gave the older one up before we noticed.
    fail_connection(*older->second, "the peer made a new connection");
    if (older->second->told) {
      older->second->told = false;
      tell_users(&LinkUser::disconnected, peer);
    }
  }
  state.connection = connection.number;
  for (const auto& [number, other] : connections_)
    if (other->peer == peer && !other->established) fail_connection(*other, "another address has replied sooner");
  if (!state.peer.refusal.empty()) return;
  state.reached_at = peer_address_of(connection.socket.get());
  state.reached_from = local_address_of(connection.socket.get());
  if (state.reached_from) carriers_.check(*state.reached_from);
  state.packet_bytes = packet_bytes_of(connection.socket.get());
  connection.told = true;
  tell_users(&LinkUser::connected, peer);
}

void TlsLinks::tell_users(void (LinkUser::*event)(Member), Member peer) {
  for (LinkUser* user : users_)
    if (user != nullptr) (user->*event)(peer);
}

void TlsLinks::flush(Connection& connection) {
  while (connection.output_sent < connection.output.size()) {
    const ssize_t sent = ::send(connection.socket.get(), connection.output.data() + connection.output_sent,
                                connection.output.size() - connection.output_sent, MSG_NOSIGNAL);
    if (sent < 0 && (errno == EAGAIN || errno == EINTR || errno == ENOTCONN)) return watch_writable(connection, true);
    if (sent < 0) return fail_connection(connection, errno);
    connection.output_sent += static_cast<std::size_t>(sent);
  }
  connection.output.clear();
  connection.output_sent = 0;
  watch_writable(connection, false);
}

void TlsLinks::watch_writable(Connection& connection, bool writable) {
  if (connection.watching_writable == writable) return;
  connection.watching_writable = writable;
  epoll_event event{.events = EPOLLIN | (writable ? EPOLLOUT : 0u), .data = {.u64 = connection.number}};
  if (epoll_ctl(poll_.get(), EPOLL_CTL_MOD, connection.socket.get(), &event) != 0)
    fail_connection(connection, std::strerror(errno));
}

/// Never from within send() tells users: reap() does.
void TlsLinks::fail_connection(Connection& connection, const std::string& why) {
  if (connection.broken) return;
  connection.broken = true;
  const auto peer = peers_.find(connection.peer);
  if (connection.told)
    log_.warning("link to {} broke: {}", connection.peer.describe(peer != peers_.end() ? peer->second.peer.name : ""),
                 why);
  work_.notify_all();
}

void TlsLinks::fail_connection(Connection& connection, int system_error) {
  connection.refused = system_error == ECONNREFUSED;
  fail_connection(connection, std::strerror(system_error));
}

/// The next in turn to which no attempt is in flight.
std::optional<Address> TlsLinks::next_address_of(PeerState& state) {
  const std::vector<Address>& addresses = state.peer.addresses;
  for (std::size_t left = addresses.size(); left > 0; --left) {
    const Address& address = addresses[state.next_address++ % addresses.size()];
    const bool is_tried = std::ranges::any_of(connections_, [&](const auto& entry) {
      return entry.second->peer == state.peer.member && entry.second->address == address && !entry.second->broken;
    });
    if (!is_tried) return address;
  }
  return std::nullopt;
}

/// Asks a peer that is to connect to this node only whether it still listens. Connects to any other.
void TlsLinks::connect_to(PeerState& state) {
  const Peer& peer = state.peer;
  const bool probe = peer.member.node > self_.node;
  const std::optional<Address> address = probe ? state.reached_at : next_address_of(state);
  if (!address) return;
  const SocketAddress there(*address, peer.port);
  FileDescriptor socket(::socket(there.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (!socket) return;
  const int result = ::connect(socket.get(), there.get(), there.size());
  const int error = result == 0 || errno == EINPROGRESS ? 0 : errno;
  Connection& connection = add(std::move(socket), TlsStream::Side::client);
  connection.peer = peer.member;
  connection.address = *address;
  connection.probe = probe;
  if (probe) {
    connection.output.clear();
    state.connection = connection.number;
  }
  if (error != 0) fail_connection(connection, error);
}

/// Takes broken connections away and tells users.
void TlsLinks::reap() {
  std::vector<std::unique_ptr<Connection>> broken;
  for (auto& [number, connection] : connections_)
    if (connection->broken) broken.push_back(std::move(connection));
  std::erase_if(connections_, [](const auto& entry) { return entry.second == nullptr; });
  for (const auto& connection : broken) {
    auto peer = peers_.find(connection->peer);
    if (peer != peers_.end() && peer->second.connection == connection->number) {
      peer->second.connection = 0;
      peer->second.next_attempt = loop_.clock().now();
      if (!connection->told) peer->second.next_attempt += options_.retry_interval;
      // Where it was reached is where to look for it first.
      const std::vector<Address>& addresses = peer->second.peer.addresses;
      if (connection->told)
        peer->second.next_address =
            static_cast<std::size_t>(std::ranges::find(addresses, connection->address) - addresses.begin());
    }
    const bool refused = connection->refused && peer != peers_.end() && peer->second.reached_at == connection->address;
    if (connection->told) tell_users(&LinkUser::disconnected, connection->peer);
    if (refused) tell_users(&LinkUser::refused, connection->peer);
  }
}

bool TlsLinks::is_ours_to_try(Member member, const PeerState& state) const {
  return open_ && state.connection == 0 && (member.node < self_.node || state.reached_at);
}

Time TlsLinks::next_deadline() const {
  Time next = loop_.clock().now() + options_.greeting_timeout;
  for (const auto& [number, connection] : connections_) {
    if (!connection->established) next = std::min(next, connection->deadline);
  }
  for (const auto& [member, state] : peers_) {
    if (is_ours_to_try(member, state)) next = std::min(next, state.next_attempt);
  }
  return next;
}

/// Sends what waits, gives up what takes too long, connects again.
Task<void> TlsLinks::work() {
  for (;;) {
    const Time now = loop_.clock().now();
    for (auto& [number, connection] : connections_) {
      if (!connection->established && connection->deadline <= now)
        fail_connection(*connection, "it sent no greeting in time");
      if (!connection->broken && !connection->watching_writable && !connection->output.empty()) flush(*connection);
    }
    for (auto& [member, state] : peers_) {
      if (!is_ours_to_try(member, state) || state.next_attempt > now) continue;
      state.next_attempt = now + options_.retry_interval;
      connect_to(state);
    }
    reap();
    co_await work_.wait_until(next_deadline());
  }
}

}  // namespace corral::cluster
