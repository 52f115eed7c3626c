/// What nodes say to each other about membership, and its bytes: section "Membership messages" of
/// docs/internals/SPEC.md. Pure.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "base/result.h"
#include "dlm/cluster/member.h"

namespace corral::cluster {

struct MembershipMessage {
  enum class Type : std::uint8_t {
    join = 1,      ///< to every member: let me in; number: version that the two speak with each other
    refuse = 2,    ///< answer to join; text says why; number 1: claim another slot and ask again
    leave = 3,     ///< to every member: take me out of the view
    reform = 4,    ///< to every member: a connection between members broke in view `number`
    prepare = 5,   ///< from the leader: view `number` with `members` is to come
    prepared = 6,  ///< answer to prepare
    commit = 7,    ///< from the leader: view `number` is recorded
    ping = 8,  ///< to every peer, after a successful scan: a link that carries nothing does not notice that it is cut
    recovered = 9,  ///< from the leader of view `number`: the journals of `members` are replayed, their slots freed
    resumed = 10,   ///< first on a connection: the last one ended because the sender was upgraded
  };
  Type type = Type::join;
  std::uint64_t number = 0;
  std::vector<Member> members{};  ///< of prepare and recovered
  std::string text{};             ///< of refuse

  bool operator==(const MembershipMessage&) const = default;
};

/// What each end of a new link sends first: pings as long as messages of this kind can be, longer in all than two
/// packets of any usual network (9000 bytes). `number` counts down to 1 and tells that the proof has arrived whole.
std::vector<MembershipMessage> proof_of_link();

std::vector<std::byte> encode(const MembershipMessage& message);
/// EPROTO with what is wrong, for bytes that are no message.
Result<MembershipMessage> decode_membership(std::span<const std::byte> bytes);

}  // namespace corral::cluster
