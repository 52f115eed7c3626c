#include "dlm/cluster/access/device_change.h"

#include "base/disk/device_identity.h"
#include "test/support/catch.h"

namespace corral::cluster {
namespace {

constexpr std::uint64_t kOldLun = 100;
constexpr std::uint64_t kNewLun = 200;

FoundSlot slot_of_user(std::uint32_t id, const char* name, std::uint64_t incarnation, std::uint64_t device,
                       SlotState state = SlotState::free) {
  return {.slot = Slot{.id = NodeId(id),
                       .state = state,
                       .incarnation = Incarnation(incarnation),
                       .name = name,
                       .device = device},
          .problem = {}};
}

TEST_CASE("the newest member's device is the volume's, unless this node has used its own before") {
  const std::vector slots{slot_of_user(0, "a", 1, kOldLun), slot_of_user(1, "b", 2, kNewLun)};
  CHECK_FALSE(has_changed_device(slots, {}, "c", kNewLun));
  CHECK(has_changed_device(slots, {}, "b", kOldLun));
  CHECK(has_changed_device(slots, {}, "c", kOldLun));
  CHECK_FALSE(has_changed_device(slots, {}, "a", kOldLun));
}

TEST_CASE("a member that is alive on the device proves that it has not changed") {
  const std::vector slots{slot_of_user(0, "a", 1, kOldLun, SlotState::member)};
  CHECK(has_changed_device(slots, {}, "b", kNewLun));
  CHECK_FALSE(has_changed_device(slots, {.number = ViewNumber(2), .members = {slots[0].slot->member()}}, "b", kNewLun));
}

TEST_CASE("joiners, tools, older releases and devices without an identity prove nothing about the device") {
  std::vector slots{slot_of_user(0, "a", 1, kOldLun), slot_of_user(1, "b", 2, kNewLun, SlotState::joining),
                    slot_of_user(2, "c", 3, kNewLun, SlotState::member), slot_of_user(3, "d", 4, 0), FoundSlot()};
  slots[2].slot->alone = true;
  CHECK(has_changed_device(slots, {}, "b", kNewLun));
  CHECK_FALSE(has_changed_device(slots, {}, "b", kNoDeviceIdentity));
  slots[0].slot->device = kNoDeviceIdentity;
  CHECK_FALSE(has_changed_device(slots, {}, "b", kNewLun));
}

}  // namespace
}  // namespace corral::cluster
