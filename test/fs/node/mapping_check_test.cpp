// Which mappings of a logical volume may be mounted, and which one the last node leaves on record.
#include "fs/node/mapping_check.h"

#include "test/support/catch.h"

namespace corral::test {
namespace {

constexpr std::uint64_t kVolumeBytes = 16 << 20;
constexpr std::uint64_t kIdentity = 77;
constexpr std::string_view kGroupId = "GGGGGGGGGGGGGGGGGGGGGGGGGGGGGGGG";
constexpr std::string_view kVolumeId = "VVVVVVVVVVVVVVVVVVVVVVVVVVVVVVVV";
constexpr std::string_view kFirstDisk = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
constexpr std::string_view kSecondDisk = "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB";

/// The volume has two extents on the first disk, and then those of `second`.
std::string metadata_with(const std::string& second) {
  return R"(vg {
id = "GGGGGG-GGGG-GGGG-GGGG-GGGG-GGGG-GGGGGG"
seqno = 9
status = ["READ", "WRITE"]
extent_size = 8192  # 4 MiB
physical_volumes {
pv0 { id = "AAAAAA-AAAA-AAAA-AAAA-AAAA-AAAA-AAAAAA" device = "/dev/a \" }" pe_start = 2048 }
pv1 { id = "BBBBBB-BBBB-BBBB-BBBB-BBBB-BBBB-BBBBBB" pe_start = 384 }
}
logical_volumes {
store {
id = "VVVVVV-VVVV-VVVV-VVVV-VVVV-VVVV-VVVVVV"
flags = []
segment1 { extent_count = 2 type = "striped" stripe_count = 1 stripes = [
"pv0", 0
] }
segment2 { extent_count = 2 type = "striped" )" +
         second + "}}}}\ncontents = \"Text Format Volume Group\"\n";
}

constexpr const char* kUnmoved = R"(stripe_count = 1 stripes = ["pv0", 2])";
constexpr const char* kMoving = R"(stripe_count = 1 stripes = ["pvmove0", 0])";
constexpr const char* kMoved = R"(stripe_count = 1 stripes = ["pv1", 5])";

MapTable old_table() {
  return {{32768, "linear", "8:16 2048"}};
}

MapTable new_table() {
  return {{16384, "linear", "8:16 2048"}, {16384, "linear", "8:32 41344"}};
}

VolumeMapping mapping_of(MapTable table, const char* second_segment) {
  VolumeMapping mapping{.table = std::move(table),
                        .physical_volumes = {{"8:16", std::string(kFirstDisk)}, {"8:32", std::string(kSecondDisk)}}};
  if (second_segment != nullptr)
    mapping.lvm = find_lvm_layout(metadata_with(second_segment), fmt::format("LVM-{}{}", kGroupId, kVolumeId));
  return mapping;
}

std::string refusal(const VolumeMapping& mapping, cluster::SlotMapping recorded, std::uint64_t device = kIdentity) {
  const Result<> checked =
      check_mapping(mapping, kVolumeBytes, {}, {.mapping = recorded, .device = device}, kIdentity, "lv");
  return checked ? "" : checked.error().describe();
}

TEST_CASE("LVM's metadata is compared with a host's table") {
  CHECK(mapping_of(old_table(), kUnmoved).agrees_with_lvm(kVolumeBytes) == true);
  CHECK(mapping_of(new_table(), kMoved).agrees_with_lvm(kVolumeBytes) == true);
  CHECK(mapping_of(old_table(), kMoving).agrees_with_lvm(kVolumeBytes) == false);
  CHECK(mapping_of(old_table(), kMoved).agrees_with_lvm(kVolumeBytes) == false);
  CHECK(mapping_of(old_table(), kMoved).agrees_with_lvm(kVolumeBytes / 2) == true);
  CHECK_FALSE(mapping_of({{32768, "thin"}}, kUnmoved).agrees_with_lvm(kVolumeBytes).has_value());
  const MapTable striped{{16384, "linear", "8:16 2048"}, {16384, "striped", "2 128 8:16 18432 8:32 384"}};
  CHECK(mapping_of(striped, R"(stripe_count = 2 stripe_size = 128 stripes = ["pv0", 2, "pv1", 0])")
            .agrees_with_lvm(kVolumeBytes) == true);
}

TEST_CASE("metadata that is cut short anywhere is read without harm") {
  const std::string text = metadata_with(kUnmoved);
  for (std::size_t length = 0; length < text.find("segment1"); ++length) {
    const auto layout = find_lvm_layout(text.substr(0, length), fmt::format("LVM-{}{}", kGroupId, kVolumeId));
    REQUIRE((!layout || layout->table.empty()));
  }
}

TEST_CASE("a volume that was moved under its nodes stays bound to the old extents") {
  const char* metadata = GENERATE(kMoving, kMoved);
  const cluster::SlotMapping kept =
      mapping_to_keep(mapping_of(old_table(), metadata), kVolumeBytes, GENERATE(false, true));
  CHECK(refusal(mapping_of(new_table(), kMoved), kept).contains("other extents than its nodes last wrote to"));
  CHECK(refusal(mapping_of(old_table(), kMoved), kept).empty());
  // A backup that was restored to another logical volume.
  CHECK(refusal(mapping_of(new_table(), kMoved), kept, kIdentity + 1).empty());
}

TEST_CASE("an unmounted volume can be moved, and a stale table is then refused") {
  const cluster::SlotMapping kept = mapping_to_keep(mapping_of(old_table(), kUnmoved), kVolumeBytes, true);
  CHECK(refusal(mapping_of(new_table(), kMoved), kept).empty());
  CHECK(refusal(mapping_of(old_table(), kMoved), kept).contains("lvchange --refresh"));
}

TEST_CASE("without LVM's word, a lost node keeps the volume bound") {
  VolumeMapping mapping = mapping_of(old_table(), nullptr);
  CHECK(mapping_to_keep(mapping, kVolumeBytes, false).digest == 0);
  CHECK(mapping_to_keep(mapping, kVolumeBytes, true).digest != 0);
  mapping.lvm_unreadable = true;
  CHECK(mapping_to_keep(mapping, kVolumeBytes, false).digest != 0);
}

}  // namespace
}  // namespace corral::test
