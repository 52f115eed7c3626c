#include "base/disk/dm/direct_table.h"

#include <algorithm>
#include <sstream>
#include <string>
#include <utility>

namespace corral {

namespace {
/// Chunk N is in stripe N % stripes, as that stripe's chunk N / stripes (stripe_map_sector() in
/// drivers/md/dm-stripe.c). A linear target is one stripe with one chunk.
struct StripeLayout {
  std::uint64_t chunk_sectors = 0;
  std::vector<std::pair<std::string, std::uint64_t>> stripes{};  ///< device and first sector
};

Result<StripeLayout> layout_of(const MapTarget& target) {
  StripeLayout layout{.chunk_sectors = target.sectors};
  std::istringstream words(target.parameters);
  std::size_t count = 1;
  if (target.type == "striped") words >> count >> layout.chunk_sectors;
  std::string device;
  for (std::uint64_t sector = 0; words >> device >> sector;)
    layout.stripes.emplace_back(device, sector);
  const bool known = target.type == "linear" || target.type == "striped";
  if (known && count != 0 && layout.stripes.size() == count && layout.chunk_sectors != 0) return layout;
  return fail(EOPNOTSUPP, "files cannot be mapped on a logical volume with the target \"{} {}\"", target.type,
              target.parameters);
}

/// The longest segment that starts at the target's sector `at`. A striped target must consist of whole rows of chunks
/// (stripe_ctr()), so the chunks before and after those become linear.
MapSegment next_direct_segment(const StripeLayout& layout, std::uint64_t at, std::uint64_t most_sectors) {
  const std::uint64_t row_sectors = layout.chunk_sectors * layout.stripes.size();
  const std::uint64_t row_start = at / row_sectors * layout.chunk_sectors;
  if (layout.stripes.size() > 1 && at % row_sectors == 0 && most_sectors >= row_sectors) {
    std::string parameters = fmt::format("{} {}", layout.stripes.size(), layout.chunk_sectors);
    for (const auto& [device, start] : layout.stripes)
      parameters += fmt::format(" {} {}", device, start + row_start);
    return {
        .sectors = most_sectors / row_sectors * row_sectors, .type = "striped", .parameters = std::move(parameters)};
  }
  const auto& [device, start] = layout.stripes[at % row_sectors / layout.chunk_sectors];
  const std::uint64_t in_chunk = at % layout.chunk_sectors;
  return {.sectors = std::min(most_sectors, layout.chunk_sectors - in_chunk),
          .type = "linear",
          .parameters = fmt::format("{} {}", device, start + row_start + in_chunk)};
}
}  // namespace

Result<> append_direct_segments(std::vector<MapSegment>& table, const MapTable& volume, std::uint64_t first_sector,
                                std::uint64_t sectors) {
  std::uint64_t at = first_sector;  // within the current target
  for (const MapTarget& target : volume) {
    if (at < target.sectors) {
      TRY(const StripeLayout layout, layout_of(target));
      while (sectors > 0 && at < target.sectors) {
        MapSegment segment = next_direct_segment(layout, at, std::min(sectors, target.sectors - at));
        segment.first_sector = table.empty() ? 0 : table.back().first_sector + table.back().sectors;
        at += segment.sectors;
        sectors -= segment.sectors;
        table.push_back(std::move(segment));
      }
      if (sectors == 0) return {};
    }
    at -= target.sectors;
  }
  return fail(EINVAL, "the file extends past the end of the logical volume on this host; run lvchange --refresh");
}

}  // namespace corral
