/// Carries file notices (fs/locks/peers.h) over the links' filesystem channel. docs/SPEC.md has the message.
///
/// A link loses messages only when it breaks, and membership follows each break with a new view. Unacknowledged notices
/// are therefore sent again in each view and on each new connection, under a new number.
#pragma once

#include <cstdint>
#include <list>

#include "base/log.h"
#include "base/sync.h"
#include "cluster/net/link.h"
#include "fs/locks/peers.h"
#include "node/dlm_lock_space.h"

namespace corral {

class FileNotices final : public Peers, public LinkUser {
 public:
  /// The first protocol version with notices.
  static constexpr std::uint32_t kFirstProtocol = 5;

  /// The link and the lock space outlive this object.
  FileNotices(Executor& executor, Link& link, DlmLockSpace& locks, Logger log);
  ~FileNotices() override;
  FileNotices(const FileNotices&) = delete;
  FileNotices& operator=(const FileNotices&) = delete;

  /// `older`: the members that speak a protocol before kFirstProtocol.
  void enter_view(const View& view, NodeSet older);
  /// This node is out of the cluster, or unmounts without waiting for the others. No notice waits from now on.
  void stop();

  void set_listener(PeerListener* listener) override { listener_ = listener; }
  Task<NodeSet> holders(GlockName name, GlockMode mode) override;
  Task<NodeSet> notify(NodeSet nodes, FileNotice notice) override;
  bool any_older() const override { return older_ != 0; }

  void received(Member from, std::span<const std::byte> message) override;
  void connected(Member peer) override;
  void disconnected(Member /*peer*/) override {}

 private:
  struct Outstanding {
    explicit Outstanding(Executor& executor) : changed(executor) {}
    FileNotice notice;
    std::uint64_t number = 0;
    NodeSet awaited = 0;
    NodeSet concerned = 0;
    Signal changed;
  };
  /// The other members that understand notices.
  NodeSet reachable() const;
  void send(Outstanding& outstanding);
  void acknowledged(NodeSet sender, std::uint64_t number, bool concerned);

  Executor& executor_;
  Link& link_;
  DlmLockSpace& locks_;
  Logger log_;
  PeerListener* listener_ = nullptr;
  View view_;
  NodeSet older_ = 0;
  bool stopped_ = false;
  std::uint64_t last_number_ = 0;
  std::list<Outstanding> outstanding_;
};

}  // namespace corral
