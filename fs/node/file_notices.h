/// Carries file notices (fs/core/locks/peers.h) over the links' filesystem channel. docs/internals/SPEC.md defines the
/// message format.
///
/// A link loses messages only when it breaks, and membership installs a new view after each break. Unacknowledged
/// notices are therefore retransmitted, with a new number, in each view and on each new connection.
#pragma once

#include <cstdint>
#include <list>
#include <map>
#include <optional>

#include "base/async/sync.h"
#include "base/log.h"
#include "dlm/cluster/net/link.h"
#include "fs/core/locks/peers.h"
#include "fs/node/dlm_lock_space.h"
#include "fs/node/obstacle.h"

namespace corral {

class FileNotices final : public Peers, public LinkUser {
 public:
  /// The link and the lockspace must outlive this object.
  FileNotices(Executor& executor, Link& link, DlmLockSpace& locks, Logger log);
  ~FileNotices() override;
  FileNotices(const FileNotices&) = delete;
  FileNotices& operator=(const FileNotices&) = delete;

  void enter_view(const View& view);
  /// Call this when the node is no longer a member, or unmounts without waiting for the others. Pending and later calls
  /// of notify() then return without waiting.
  void stop();

  /// While paused, the listener is told nothing, and senders wait.
  void set_paused(bool paused);
  bool is_idle() const { return outstanding_.empty(); }

  /// Call this regularly, because a new view clears what the other members have announced.
  void announce(Obstacle obstacle);
  /// Includes this node's own.
  const std::map<Member, Obstacle>& obstacles() const { return obstacles_; }

  void set_listener(PeerListener* listener) override { listener_ = listener; }
  Task<NodeSet> holders(GlockName name, GlockMode mode) override;
  Task<Replies> poll(NodeSet nodes, FileNotice notice) override;

  void received(Member from, std::span<const std::byte> message) override;
  void connected(Member peer) override;
  void disconnected(Member /*peer*/) override {}

 private:
  struct Outstanding {
    Outstanding(Executor& executor, FileNotice sent, NodeSet nodes) : notice(sent), awaited(nodes), changed(executor) {}
    FileNotice notice;
    std::uint64_t number = 0;
    NodeSet awaited = 0;
    Replies replies;
    Signal changed;
  };
  /// The other members.
  NodeSet reachable() const;
  void send(Outstanding& outstanding);
  void note_obstacle(Member member, Obstacle obstacle);
  void acknowledged(NodeSet sender, std::uint64_t number, Interest interest);

  Executor& executor_;
  Link& link_;
  DlmLockSpace& locks_;
  Logger log_;
  PeerListener* listener_ = nullptr;
  View view_;
  bool stopped_ = false;
  bool paused_ = false;
  NodeSet gone_while_paused_ = 0;  ///< notices_missed() is due for these
  std::vector<std::pair<Member, std::vector<std::byte>>> kept_back_;
  std::uint64_t last_number_ = 0;
  std::list<Outstanding> outstanding_;
  std::map<Member, Obstacle> obstacles_;
};

}  // namespace corral
