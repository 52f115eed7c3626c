#include "tools/doctor/checksum_check.h"

#include <algorithm>
#include <vector>

#include "fs/core/space/bitmap.h"
#include "journal/offline/volume_epoch.h"
#include "tools/adopt/group_blocks.h"

namespace corral::doctor {

namespace {

constexpr std::size_t kSampledGroups = 32;
constexpr std::size_t kDinodesPerGroup = 8;

struct SealSample {
  ondisk::Epoch epoch;
  std::uint64_t blocks = 0;
  std::uint64_t covered = 0;

  void add(std::span<const std::byte> bytes) {
    ++blocks;
    covered += ondisk::has_epoch(bytes, epoch) ? 1 : 0;
  }
};

/// At most `most` of the items, evenly spaced.
template <class T>
std::vector<T> spread(const std::vector<T>& items, std::size_t most) {
  const std::size_t count = std::min(most, items.size());
  std::vector<T> chosen;
  chosen.reserve(count);
  for (std::size_t i = 0; i < count; ++i)
    chosen.push_back(items[i * items.size() / count]);
  return chosen;
}

Task<Result<>> sample_group(const VolumeReader& volume, ondisk::ResourceGroupIndexEntry group, SealSample& sample) {
  const std::size_t block_size = volume.geometry().block_size();
  AlignedBuffer blocks(group.length * block_size, false);
  CO_TRY_VOID(co_await volume.device().read(volume.geometry().offset_bytes(BlockNo(group.addr)), blocks.span()));
  sample.add(blocks.span().first(block_size));
  std::vector<BlockNo> dinodes;
  for (std::uint64_t i = 0, first = 0; i < group.length; ++i) {
    const BitmapView bitmap(blocks.span().subspan(i * block_size, block_size).subspan(ondisk::bitmap_offset(i)));
    for (std::uint32_t at = 0; at < bitmap.blocks() && first + at < group.data; ++at)
      if (bitmap.at(at) == ondisk::BlockState::dinode) dinodes.emplace_back(group.data0 + first + at);
    first += bitmap.blocks();
  }
  for (const BlockNo dinode : spread(dinodes, kDinodesPerGroup)) {
    // A node may not have written a new one yet.
    const Result<OfflineInode> inode = co_await volume.read_inode(dinode);
    if (inode) sample.add(inode->block());
  }
  co_return Result<>{};
}

}  // namespace

Task<void> check_checksums(Executor& executor, const VolumeReader& volume, Findings& findings) {
  const Result<VolumeEpoch> epoch = co_await read_epoch(executor, volume.device());
  const auto groups = co_await read_rindex(volume);
  if (!epoch || !groups || groups->empty()) co_return;
  if (epoch->has_older_writer) {
    findings.note("checksums",
                  "none count while kernel GFS2 or an older release has the volume mounted, or left it dirty",
                  "upgrade every node, and then run corral scrub MOUNTPOINT");
    co_return;
  }
  SealSample sample{.epoch = epoch->value};
  for (const ondisk::ResourceGroupIndexEntry& group : spread(*groups, kSampledGroups)) {
    const Result<> sampled = co_await sample_group(volume, group, sample);
    if (sampled) continue;
    findings.problem("checksums", sampled.error().describe(), "check the kernel log and the storage");
    co_return;
  }
  const std::string found = fmt::format("they cover {}% of {} sampled metadata blocks; file data has none",
                                        100 * sample.covered / sample.blocks, sample.blocks);
  if (sample.covered == sample.blocks)
    findings.good("checksums", found);
  else
    findings.note("checksums", found, "corral scrub MOUNTPOINT adds the missing ones");
}

}  // namespace corral::doctor
