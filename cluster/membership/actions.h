/// What MembershipCore asks for, and the reading of the disk that it goes by. Membership (cluster/membership.h) carries
/// the actions out.
#pragma once

#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "base/clock.h"
#include "base/result.h"
#include "cluster/area/area.h"
#include "cluster/membership/membership_message.h"

namespace corral::cluster {

// What to do.

/// Admit this life's key, fence `victim` if there is one, and write the slot; then call claimed().
struct ClaimSlot {
  Slot slot;
  std::optional<Member> victim;  ///< the dead node whose slot it is
};
/// Be ready for connections as this member.
struct OpenLink {
  Member self;
};
struct SendMessage {
  Member to;
  MembershipMessage message;
};
/// Fence and verify; then call fenced(). EBADE: this node has lost its own key.
struct FenceNode {
  Member victim;
};
/// Write the record after the one with this generation; then call recorded().
struct RecordView {
  ViewRecord record;
};
/// Write the slot as free if this life still holds it; then call slot_freed().
struct FreeSlot {
  Member member;
  bool may_write = false;  ///< it was fenced, and nothing tells that it has ended (FencedLife)
};
/// Read the area now, not only when the interval has passed: there is something to go on with.
struct LookAgain {};

// What the layers above must know.

/// A new view is in force. `gone`: members of the view before it that are not in this one and, for this node's first
/// view, lives that were members earlier and whose journals are not known to be replayed; NodeRecovered follows for
/// each. `first`: no member lived before; every dirty journal must be replayed before anything is served, and no other
/// node is let in before journals_replayed().
struct ViewInstalled {
  View view;
  std::vector<Member> gone;
  bool first = false;
};
/// To the leader: that node is fenced, verified, and can serve nothing more; its journal may be replayed. Answer with
/// recovered().
struct RecoverNode {
  Member member;
};
/// The node's journal has been replayed, or it had left orderly.
struct NodeRecovered {
  Member member;
};
/// This node wants to leave, and so does every other living member: no node uses the volume. Work that needs it unused
/// may be done now, for no node comes in or leaves before volume_settled().
struct LastToLeave {};
/// This node is no member any more, whatever it was before: it must drop all it holds. The reason is for people.
struct MembershipEnded {
  enum class Why { refused, lost, left };
  Why why;
  Error reason;
};

using Action = std::variant<ClaimSlot, OpenLink, SendMessage, FenceNode, RecordView, FreeSlot, LookAgain, ViewInstalled,
                            RecoverNode, NodeRecovered, LastToLeave, MembershipEnded>;
using Actions = std::vector<Action>;

/// One look at the area: the view, then the slots, read one after the other.
struct Scan {
  Time began;
  Time ended;
  ViewRecord record;
  std::vector<FoundSlot> slots;
  /// Names of nodes that an operator has expelled; none where the header could not be read.
  std::optional<std::vector<std::string>> expelled{};
};

}  // namespace corral::cluster
