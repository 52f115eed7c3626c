/// The links of production: TCP with TLS 1.3 (tls_stream.h) on an EventLoop. IPv4 and IPv6.
///
/// Of two nodes the one with the higher number connects, to the addresses that the other's slot gives, again and again
/// until there is a connection. It does not wait for one address before it tries the next, because a dead address gives
/// no reply. On the first connection that completes its handshake each side greets: it names itself and the incarnation
/// that it wants. Only lives that set_peers() names come through, a newer connection of a peer in place of the older.
/// Section "Links" of docs/internals/SPEC.md has the bytes.
///
/// When a connection has broken, either node asks the address that the peer was connected from whether a process
/// listens at the peer's port, and tells users if the host says no.
///
/// A stranger costs a socket for a short time: connections that have not greeted are bounded in number, bytes and time,
/// and users do not hear of them. All runs on the loop's thread.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/file_descriptor.h"
#include "base/log.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/net/absence_note.h"
#include "dlm/cluster/net/carrier.h"
#include "dlm/cluster/net/link.h"
#include "dlm/cluster/net/link_provider.h"
#include "dlm/cluster/net/tls_stream.h"

namespace corral::cluster {

struct LinkOptions {
  Uuid cluster{};
  Secret secret{};
  std::uint16_t port = 0;  ///< 0: any that is free
  /// A peer that does not acknowledge what was sent for so long breaks the connection (TCP_USER_TIMEOUT).
  Duration stall_timeout = std::chrono::seconds(2);
  /// A new connection must have greeted within this.
  Duration greeting_timeout = std::chrono::seconds(3);
  /// From one attempt to connect to a peer to the next.
  Duration retry_interval = std::chrono::milliseconds(200);
};

/// The most connections at a time that have not greeted yet.
inline constexpr std::size_t kStrangersMax = 64;

class TlsLinks final : public LinkProvider, private Link {
 public:
  /// Listens on all addresses. EADDRINUSE and what else the system says, with the port.
  static Result<std::unique_ptr<TlsLinks>> listen(EventLoop& loop, LinkOptions options, Logger log);
  /// The same with the socket of the process before an upgrade. Connections wait in its backlog until open().
  static Result<std::unique_ptr<TlsLinks>> inherit(EventLoop& loop, LinkOptions options, Logger log,
                                                   FileDescriptor listener);
  ~TlsLinks() override;

  /// What it listens on.
  std::uint16_t port() const { return port_; }
  /// The socket. While another process has a copy of it open, the host refuses no connection to the port.
  int listener() const { return listener_.get(); }

  Link& open(Member self) override;
  void set_peers(std::vector<Peer> peers) override;
  void close() override;
  std::uint32_t packet_bytes(Member peer) const override;
  LinkQuality quality(Member peer) override;

  /// Reads a slot from this node's disk, for programs that ask what it sees there (clone_detector.h).
  std::function<Task<Result<FoundSlot>>(NodeId slot)> read_slot;
  std::function<void(AbsenceNote note)> on_absence_note;

  /// Connections of strangers at this moment.
  std::size_t strangers() const;

 private:
  struct Connection;
  struct PeerState;

  TlsLinks(EventLoop& loop, LinkOptions options, Logger log, FileDescriptor listener, FileDescriptor poll,
           std::uint16_t port);

  // Link
  Member self() const override { return self_; }
  void attach(LinkChannel channel, LinkUser* user) override { users_[static_cast<std::size_t>(channel)] = user; }
  bool send(Member to, LinkChannel channel, std::vector<std::byte> message) override;
  std::uint32_t version_with(Member peer) const override;

  Result<> start_accepting();
  EventLoop::Drained drain();
  void accept_all();
  void read_from(Connection& connection);
  void take_frames(Connection& connection);
  bool take_greeting(Connection& connection, std::span<const std::byte> frame);
  void take_question(Connection& connection, std::span<const std::byte> frame);
  Task<void> answer(std::uint64_t connection, NodeId slot);
  void take_absence_note(Connection& connection, std::span<const std::byte> frame);
  void establish(Connection& connection, Member peer);
  bool has_carrier_towards(const Peer& peer);
  void tell_users(void (LinkUser::*event)(Member), Member peer);
  bool is_ours_to_try(Member member, const PeerState& state) const;
  std::optional<Address> next_address_of(PeerState& state);
  void connect_to(PeerState& peer);
  Connection& add(FileDescriptor socket, TlsStream::Side side);
  void send_frame(Connection& connection, std::uint8_t kind, std::span<const std::byte> payload);
  void send_greeting(Connection& connection);
  void flush(Connection& connection);
  void fail_connection(Connection& connection, const std::string& why);
  void fail_connection(Connection& connection, int system_error);
  void watch_writable(Connection& connection, bool writable);
  void reap();
  Task<void> work();
  Time next_deadline() const;

  EventLoop& loop_;
  LinkOptions options_;
  Logger log_;
  TlsKey key_;
  FileDescriptor listener_;
  FileDescriptor poll_;  ///< one epoll instance for all sockets, which the loop watches
  std::uint16_t port_;
  Member self_{};
  bool open_ = false;
  bool accepts_ = false;
  std::array<LinkUser*, kChannels> users_{};
  std::map<std::uint64_t, std::unique_ptr<Connection>> connections_;  ///< by number, as epoll names them
  std::uint64_t next_number_ = 1;
  std::map<Member, PeerState> peers_;
  CarrierWatch carriers_;
  Signal work_;
  std::unique_ptr<EventLoop::Watch> watch_;
  Scope scope_;
};

}  // namespace corral::cluster
