/// The state that a node's snapshot server and its followers share. Snapshots (snapshots.h) owns it.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/async/sync.h"
#include "dlm/cluster/membership.h"
#include "fs/snapshot/message.h"

namespace corral::snapshot {

/// The node's filesystem, as far as another node's cut needs it.
class Writers {
 public:
  enum class State : std::uint8_t {
    unmounted,  ///< The node is mounting or unmounting, and may write.
    running,
    quiescing,
    quiesced,  ///< Everything is written in place, and the journal is clean.
  };
  virtual ~Writers() = default;
  virtual State state() const = 0;
  /// Not while unmounted. A further call replaces `until`.
  virtual void pause_until(Time until, std::function<void()> on_quiesced) = 0;
  virtual void resume() = 0;
};

/// A node's place in its cluster.
struct Cluster {
  const cluster::Membership& membership;
  Link& link;
  cluster::ClusterArea area;
  /// Sets SlotSettings::serves_snapshot for the next heartbeats.
  std::function<void(bool serves)> announce;
  std::unique_ptr<Writers> writers;
};

/// Both devices keep the memory of their transfers, so a coroutine may be destroyed while it waits for one.
struct Context {
  Executor& executor;
  Device& volume;  ///< for reads, which wait in the node's I/O scheduler
  Device& record;  ///< needs no lease, and waits in no queue of this node
  /// Also to this node itself. It never calls back, and drops the message if there is no connection.
  std::function<void(Member to, const Message& message)> send;

  std::optional<Cluster> cluster{};  ///< empty on a single-node mount, and after the incarnation has ended
  Member self{};
  std::string name{};
  Signal membership_changed{executor};
  std::optional<Summary> latest{};  ///< the running snapshot, or else the last one that this node has seen
  /// Told once in the cluster when a snapshot is taken, and when it ends.
  std::function<void(const Summary& summary)> on_event{};

  void tell(const Summary& summary) {
    latest = summary;
    if (on_event) on_event(summary);
  }
  /// Tells a writer that it need not ask for that snapshot, and why the snapshot has ended if this node knows.
  void send_over(Member to, std::uint64_t id) const {
    send(to, {.type = Message::Type::over, .id = id, .summary = latest && latest->id == id ? *latest : Summary()});
  }
};

}  // namespace corral::snapshot
