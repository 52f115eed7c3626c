/// A fenced node can neither write to the disk nor have a link. So it tells the members why it has not rejoined by a
/// note on a connection of its own. Notes are only shown to operators. See "Links" in docs/internals/SPEC.md.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "dlm/cluster/net/link_provider.h"

namespace corral::cluster {

/// The frame kind.
inline constexpr std::uint8_t kAbsenceNote = 0xFD;
inline constexpr std::size_t kAbsenceNoteBytesMax = 2048;
/// A sender repeats its note this often, and a receiver drops it after four such intervals.
inline constexpr Duration kAbsenceNoteInterval = std::chrono::seconds(5);

struct AbsenceNote {
  std::string node;
  std::string reason;
};

/// What it takes to reach the members of a cluster.
struct Contacts {
  Uuid cluster{};
  Secret secret{};
  std::vector<Peer> peers;
};

/// Empty if the payload is malformed. Control characters in the reason are escaped.
std::optional<AbsenceNote> decode_absence_note(std::span<const std::byte> payload);

/// Tries each peer once, and blocks meanwhile. A long reason is cut.
void send_absence_note(const Contacts& contacts, const AbsenceNote& note);

}  // namespace corral::cluster
