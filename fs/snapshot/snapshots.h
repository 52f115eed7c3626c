/// One incarnation's part in temporary snapshots. docs/internals/SNAPSHOTS.md has the design.
///
///     gate.h, follower.h   every node: a write waits until the old data is saved
///     pause.h              every other node: its writers pause for the cut
///     server.h             the snapshot's node: makes the cut, and serves writers and readers
///     old_data.h           its copies, in a store (store.h)
///     record.h             how a writer ends a snapshot whose server does not reply
///
/// The filesystem knows none of this. It only gets device() as its device.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "base/disk/kept_memory_device.h"
#include "fs/snapshot/gate.h"
#include "fs/snapshot/pause.h"

namespace corral::snapshot {

class Server;
struct ServerOptions;

class Snapshots final : private LinkUser {
 public:
  /// `scheduled` is the node's I/O scheduler, and `direct` a way to the same disk that needs no lease. Both outlive
  /// this object, and have completed all operations, or are about to be destroyed, when it is destroyed.
  Snapshots(Executor& executor, Device& scheduled, Device& direct);
  ~Snapshots() override;

  /// For all writes to the volume.
  Device& device() { return device_; }
  /// See Gatekeeper::exclude().
  Task<Result<>> exclude(std::vector<ByteRange> ranges) { return gate_.exclude(std::move(ranges)); }

  /// Call this at a node's first view, before it writes anything. A single-node mount calls only set_name().
  void join(Cluster cluster);
  bool has_joined() const { return context_.cluster.has_value(); }
  void set_name(std::string name) { context_.name = std::move(name); }
  void view_installed();
  /// Call this after each heartbeat and scan.
  void lease_renewed() { context_.membership_changed.notify_all(); }
  /// The node's link is about to close, and the node writes nothing more.
  void leave();

  /// Fails with EBUSY if this node has a server already. The server must not outlive this object.
  Result<std::unique_ptr<Server>> serve(ServerOptions options);
  bool serves() const { return server_ != nullptr; }
  /// True while this node asks before it writes.
  bool is_following() const { return !gate_.followers().empty(); }
  /// The running snapshot, or else the last one that this incarnation has seen.
  const std::optional<Summary>& latest() const { return context_.latest; }
  /// See Context::on_event.
  void watch_events(std::function<void(const Summary&)> watcher) { context_.on_event = std::move(watcher); }

 private:
  void received(Member from, std::span<const std::byte> bytes) override;
  void connected(Member peer) override;
  void disconnected(Member /*peer*/) override {}

  void send(Member to, const Message& message);
  Task<void> deliver_own_messages();
  void deliver(Member from, Message message);
  void follow(Member server, const Message& message);
  void note(const Summary& summary);

  KeptMemoryDevice reads_;
  KeptMemoryDevice record_;
  Context context_;
  Gatekeeper gate_{context_};
  Pause pause_{context_};
  GatedDevice background_;
  GatedDevice device_;
  Server* server_ = nullptr;
  bool has_left_ = false;
  std::deque<Message> own_messages_;
  Scope delivering_;
};

}  // namespace corral::snapshot
