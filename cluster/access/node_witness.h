/// Sends clone detection queries over TLS. See "Links" in docs/SPEC.md.
#pragma once

#include <memory>

#include "base/event_loop.h"
#include "base/helper_threads.h"
#include "cluster/access/slot_witness.h"
#include "cluster/net/tls_stream.h"

namespace corral::cluster {

/// The frame kind of a slot query and of its reply.
inline constexpr std::uint8_t kSlotQuestion = 0xFE;

class NodeWitness final : public SlotWitness {
 public:
  /// Both sides must know the cluster secret.
  NodeWitness(EventLoop& loop, const Header& header);

 private:
  Task<Answer> question(const Slot& node, NodeId about) override;
  static Answer ask_at(const TlsKey& key, const Address& address, std::uint16_t port, NodeId about);
  Task<void> ask_into(Address address, std::uint16_t port, NodeId about, Answer& best);

  EventLoop& loop_;
  std::shared_ptr<const TlsKey> key_;  ///< shared with threads that may outlive their coroutine
  HelperThreads threads_;
};

}  // namespace corral::cluster
