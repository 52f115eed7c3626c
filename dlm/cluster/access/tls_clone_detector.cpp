#include "dlm/cluster/access/tls_clone_detector.h"

#include <algorithm>

#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"
#include "dlm/cluster/net/tls_conversation.h"

namespace corral::cluster {

using ondisk::be32;
using ondisk::view;

namespace {

/// Enough for a connect, a handshake and one disk read on the peer.
constexpr Duration kReplyTimeout = std::chrono::seconds(2);
constexpr std::size_t kConcurrentQueries = 16;

/// Returns true once the frame is complete, whatever it contains.
bool take_reply(std::span<const std::byte> plain, NodeId about, std::optional<Slot>& slot) {
  if (plain.size() < sizeof(FrameHead)) return false;
  const auto& head = view<FrameHead>(plain);
  if (head.kind != kSlotQuery || head.length != kSlotRecordBytes) return true;
  if (plain.size() < sizeof(FrameHead) + kSlotRecordBytes) return false;
  std::vector<std::byte> record(kRecordBytes);
  std::ranges::copy(plain.subspan(sizeof(FrameHead), kSlotRecordBytes), record.begin());
  if (Result<Slot> decoded = decode_slot(record, about)) slot = *std::move(decoded);
  return true;
}

}  // namespace

TlsCloneDetector::TlsCloneDetector(EventLoop& loop, const Header& header)
    : SlotCloneDetector(loop.executor()),
      loop_(loop),
      key_(std::make_shared<const TlsKey>(header.cluster, header.secret)),
      threads_(loop, kConcurrentQueries) {}

TlsCloneDetector::SlotReply TlsCloneDetector::ask_at(const TlsKey& key, const Address& address, std::uint16_t port,
                                                     NodeId about) {
  TlsConversation conversation(key, address, port, kReplyTimeout);
  const be32 question = about.value;
  SlotReply reply;
  while (!take_reply(conversation.heard(), about, reply.slot) && conversation.advance()) {
    if (reply.is_member || !conversation.ready()) continue;
    reply.is_member = true;
    conversation.say(kSlotQuery, std::as_bytes(std::span(&question, 1)));
  }
  reply.has_other_secret = conversation.was_key_refused();
  return reply;
}

Task<void> TlsCloneDetector::ask_into(Address address, std::uint16_t port, NodeId about, SlotReply& best) {
  auto said = std::make_shared<SlotReply>();
  co_await threads_.run([key = key_, address, port, about, said] { *said = ask_at(*key, address, port, about); });
  best.is_member = best.is_member || said->is_member;
  best.has_other_secret = best.has_other_secret || said->has_other_secret;
  if (said->slot) best.slot = std::move(said->slot);
}

Task<TlsCloneDetector::SlotReply> TlsCloneDetector::query(const Slot& node, NodeId about) {
  SlotReply reply;
  Scope asked(loop_.executor());
  for (const Address& address : node.addresses)
    asked.spawn(ask_into(address, node.port, about, reply));
  co_await asked.join();
  co_return reply;
}

}  // namespace corral::cluster
