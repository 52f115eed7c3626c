/// Asks nodes over the network, as section "Links" of docs/SPEC.md has it.
#pragma once

#include <memory>

#include "base/event_loop.h"
#include "base/helper_threads.h"
#include "cluster/access/slot_witness.h"
#include "cluster/net/tls_stream.h"

namespace corral::cluster {

/// Kind of the frames that ask about a slot and answer.
inline constexpr std::uint8_t kSlotQuestion = 0xFE;

class NodeWitness final : public SlotWitness {
 public:
  /// Only holders of the cluster's secret are asked, and believed.
  NodeWitness(EventLoop& loop, const Header& header);

 private:
  Task<Answer> question(const Slot& node, NodeId about) override;
  static Answer ask_at(const TlsKey& key, const Address& address, std::uint16_t port, NodeId about);
  Task<void> ask_into(Address address, std::uint16_t port, NodeId about, Answer& best);

  EventLoop& loop_;
  std::shared_ptr<const TlsKey> key_;  ///< shared with threads, which go on when their coroutine has ended
  HelperThreads threads_;
};

}  // namespace corral::cluster
