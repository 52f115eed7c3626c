#include "fs/fsck/bad_sector_pass.h"

#include <fmt/ranges.h>

#include "base/quoted.h"
#include "fs/fsck/block_owners.h"
#include "fs/fsck/journal_pass.h"
#include "fs/fsck/superblock_pass.h"
#include "journal/offline/find_paths.h"

namespace corral::fsck {

namespace {

using OwnerNames = std::map<BlockNo, std::string>;

/// Describes the file of each block that has one.
Task<Result<OwnerNames>> name_owners(Executor& executor, Device& device, std::set<BlockNo> blocks) {
  CO_TRY(const auto owners, co_await find_owners(executor, device, std::move(blocks), false));
  std::set<BlockNo> inodes;
  for (const auto& [block, inode] : owners)
    inodes.insert(inode);
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(device));
  CO_TRY(const auto system_paths, co_await find_system_paths(reader, inodes));
  std::erase_if(inodes, [&](BlockNo inode) { return system_paths.contains(inode); });
  CO_TRY(const auto paths, co_await find_paths(reader, inodes));
  OwnerNames names;
  for (const auto& [block, inode] : owners) {
    std::string& name = names[block] = fmt::format("inode {}", inode.value);
    if (paths.contains(inode)) name += fmt::format(" ({})", quoted(std::string_view(paths.at(inode))));
    if (system_paths.contains(inode)) name += fmt::format(" (system file {})", escaped(system_paths.at(inode)));
  }
  co_return names;
}

/// `before` becomes the volume as it is after the journal replay, without the other repairs.
Task<Result<std::vector<BadRange>>> report_ranges(Executor& executor, SalvageDevice& device, Volume& volume,
                                                  WorkingCopy& before) {
  Findings unreported([](const Finding&) { return Outcome::told; });
  CO_TRY_VOID(co_await check_superblock(before, unreported));
  CO_TRY_VOID(co_await replay_in_memory(executor, before, unreported, &device));
  const auto block_at = [&volume](std::uint64_t offset) { return BlockNo(offset >> volume.geometry.block_shift()); };
  std::set<std::uint64_t> sectors;
  OwnerNames names;
  // The search for the owners may meet further bad sectors.
  while (sectors != device.bad_sectors()) {
    sectors = device.bad_sectors();
    std::set<BlockNo> blocks;
    for (const std::uint64_t offset : sectors)
      blocks.insert(block_at(offset));
    CO_TRY(names, co_await name_owners(executor, before, std::move(blocks)));
  }
  const std::uint32_t sector_bytes = device.geometry().sector_bytes;
  // The replay restores these sectors, so nothing is lost there.
  std::erase_if(sectors, [&](std::uint64_t offset) {
    return before.changes(offset, sector_bytes) && volume.disk.changes(offset, sector_bytes);
  });
  std::vector<BadRange> accepted;
  for (auto sector = sectors.begin(); sector != sectors.end();) {
    BadRange range{.offset_bytes = *sector};
    std::set<std::string> files;
    for (; sector != sectors.end() && *sector == range.offset_bytes + range.size_bytes; ++sector) {
      range.size_bytes += sector_bytes;
      if (const auto name = names.find(block_at(*sector)); name != names.end()) files.insert(name->second);
    }
    const BlockNo block = block_at(range.offset_bytes);
    const std::string owners = files.empty() ? "no known file" : fmt::to_string(fmt::join(files, ", "));
    if (volume.found(Kind::bad_sector, block,
                     fmt::format("block {}: {} bytes at byte {} cannot be read; they belong to {}", block.value,
                                 range.size_bytes, range.offset_bytes, owners),
                     "overwrite them with zeros; their contents are lost"))
      accepted.push_back(range);
  }
  co_return accepted;
}

}  // namespace

Task<Result<std::vector<BadRange>>> report_bad_sectors(Executor& executor, SalvageDevice& device, Volume& volume) {
  if (device.bad_sectors().empty()) co_return std::vector<BadRange>();
  WorkingCopy before(executor, device);
  auto ranges = co_await report_ranges(executor, device, volume, before);
  co_await before.close();
  co_return ranges;
}

Task<Result<>> rewrite_bad_sectors(SalvageDevice& device, std::vector<BadRange> ranges, Findings& findings,
                                   Logger log) {
  for (const BadRange& range : ranges) {
    AlignedBuffer zeros(range.size_bytes);
    CO_TRY_VOID(co_await device.write(range.offset_bytes, zeros.span(), WriteMode::write_through));
    CO_TRY_VOID(co_await device.read(range.offset_bytes, zeros.span()));
    if (!device.has_bad_sector(range.offset_bytes, range.size_bytes)) continue;
    log.error("{}: the sectors at byte {} are still unreadable after a write: copy the volume to a healthy disk",
              device.name(), range.offset_bytes);
    findings.failed();
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
