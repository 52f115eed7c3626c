/// Sends clone detection queries over TLS. See "Links" in docs/internals/SPEC.md.
#pragma once

#include <memory>

#include "base/async/event_loop.h"
#include "base/async/helper_threads.h"
#include "dlm/cluster/access/slot_clone_detector.h"
#include "dlm/cluster/net/tls_stream.h"

namespace corral::cluster {

/// The frame kind of a slot query and of its reply.
inline constexpr std::uint8_t kSlotQuery = 0xFE;

class TlsCloneDetector final : public SlotCloneDetector {
 public:
  /// Both sides must know the cluster secret.
  TlsCloneDetector(EventLoop& loop, const Header& header);

 private:
  Task<SlotReply> query(const Slot& node, NodeId about) override;
  static SlotReply ask_at(const TlsKey& key, const Address& address, std::uint16_t port, NodeId about);
  Task<void> ask_into(Address address, std::uint16_t port, NodeId about, SlotReply& best);

  EventLoop& loop_;
  std::shared_ptr<const TlsKey> key_;  ///< shared with threads that may outlive their coroutine
  HelperThreads threads_;
};

}  // namespace corral::cluster
