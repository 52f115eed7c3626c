/// Derives the key under which an incarnation is fenced.
#pragma once

#include "dlm/cluster/area/area_format.h"
#include "dlm/cluster/fencer.h"

namespace corral::cluster {

/// The key of a member's life, for the disk and for its slot in the cluster area; never 0. The lowest seven bits are
/// the node's number plus one; two bits tell the way (way_of_key), so that nodes that fence in different ways
/// notice it.
std::uint64_t fencing_key(const Uuid& cluster, Member member, FencingWay way);

}  // namespace corral::cluster
