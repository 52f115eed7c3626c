#include "dlm/cluster/fencing_key.h"

#include <cstring>

#include "base/random.h"

namespace corral::cluster {

namespace {
std::uint64_t bits_of(FencingWay way) {
  switch (way) {
    case FencingWay::reservations:
      break;
    case FencingWay::life_locks:
      return kWayHighBit;
    case FencingWay::host:
      return kWayLowBit;
    case FencingWay::manual:
      return kWayHighBit | kWayLowBit;
  }
  return 0;
}
}  // namespace

std::uint64_t fencing_key(const Uuid& cluster, Member member, FencingWay way) {
  std::uint64_t mixed = member.incarnation.value;
  for (std::size_t at = 0; at < cluster.size(); at += sizeof(std::uint64_t)) {
    std::uint64_t part = 0;
    std::memcpy(&part, cluster.data() + at, sizeof(part));
    mixed = Random(mixed ^ part).next();
  }
  mixed &= ~(kWayHighBit | 0xFF);
  return mixed | bits_of(way) | (member.node.value + 1);
}

}  // namespace corral::cluster
