/// What one process of a node leaves to the next of its membership, at an upgrade. The incarnation continues, so the
/// other nodes see only a pause and a new connection.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "dlm/cluster/area/area_format.h"
#include "dlm/cluster/member.h"

namespace corral::cluster {

struct SavedMembership {
  Member self;
  View view;
  View promised;
  Member promised_to;
  std::uint64_t heartbeat = 0;
  Time last_heartbeat{};  ///< CLOCK_MONOTONIC, which both processes share
  FencedLife fenced_before = FencedLife::none;
};

void fields(auto& visit, SavedMembership& saved) {
  visit(saved.self, saved.view.number, saved.view.members, saved.promised.number, saved.promised.members,
        saved.promised_to, saved.heartbeat, saved.last_heartbeat, saved.fenced_before);
}

}  // namespace corral::cluster
