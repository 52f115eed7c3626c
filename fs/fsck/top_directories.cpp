#include "fs/fsck/top_directories.h"

#include <algorithm>
#include <bit>
#include <map>
#include <set>
#include <utility>
#include <vector>

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/group_pass.h"
#include "fs/fsck/group_states.h"
#include "fs/fsck/inode_walk.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::uint64_t kScanBytes = 1 << 20;

/// Whether the bitmap has a dinode at a block.
enum class Allocation : std::uint8_t { unknown, live, stale };

struct FoundDirectory {
  InodeIdentity identity{};
  InodeIdentity parent{};  ///< zero if ".." cannot be read
  std::uint32_t block_size = 0;
  bool system = false;
  Allocation allocation = Allocation::unknown;

  BlockNo address() const { return BlockNo(identity.addr); }
};

struct DinodeScan {
  std::uint32_t first_block_size = 0;  ///< of the first dinode
  std::set<std::uint32_t> block_sizes;
  std::vector<FoundDirectory> directories;  ///< in disk order
  std::set<BlockNo> named;                  ///< subdirectories of the directories that are not stale

  void look_at(std::uint64_t offset, std::span<const std::byte> bytes);
  const FoundDirectory* first_system_directory() const;
  bool has_directory(BlockNo address) const;
};

bool is_same_inode(const InodeIdentity& one, const InodeIdentity& other) {
  return one.addr == other.addr && one.formal_ino == other.formal_ino;
}

/// The dinode's own address and its place on the device give the block size.
void DinodeScan::look_at(std::uint64_t offset, std::span<const std::byte> bytes) {
  if (!has_meta_type(bytes, MetaType::dinode)) return;
  const auto& dinode = view<Dinode>(bytes);
  const std::uint64_t address = dinode.num.addr;
  if (address == 0 || dinode.num.formal_ino == 0 || offset % address != 0) return;
  const std::uint64_t block_size = offset / address;
  if (!std::has_single_bit(block_size) || block_size < kBasicBlockBytes || block_size > kMaxBlockBytes) return;
  const auto size = static_cast<std::uint32_t>(block_size);
  if (block_sizes.empty()) first_block_size = size;
  block_sizes.insert(size);
  if (!S_ISDIR(dinode.mode) || dinode.nlink == 0) return;
  directories.push_back({.identity = dinode.num,

                         .block_size = size,
                         .system = (dinode.flags & kDinodeSystem) != 0});
}

const FoundDirectory* DinodeScan::first_system_directory() const {
  const auto first = std::ranges::find_if(directories, &FoundDirectory::system);
  return first != directories.end() ? &*first : nullptr;
}

/// All directories must have the same block size.
bool DinodeScan::has_directory(BlockNo address) const {
  const auto found = std::ranges::lower_bound(directories, address, {}, &FoundDirectory::address);
  return found != directories.end() && found->address() == address && found->allocation != Allocation::stale;
}

Task<Result<DinodeScan>> scan_for_dinodes(WorkingCopy& disk) {
  DinodeScan scan;
  const std::uint64_t size = disk.geometry().size_bytes / kBasicBlockBytes * kBasicBlockBytes;
  std::vector<std::byte> chunk(kScanBytes);
  for (std::uint64_t offset = kSuperblockOffsetBytes; offset < size; offset += kScanBytes) {
    const std::span<std::byte> bytes(chunk.data(), std::min(kScanBytes, size - offset));
    CO_TRY_VOID(co_await disk.fetch(offset, bytes));
    for (std::size_t at = 0; at < bytes.size(); at += kBasicBlockBytes)
      scan.look_at(offset + at, bytes.subspan(at, kBasicBlockBytes));
  }
  co_return scan;
}

Result<std::uint32_t> choose_block_size(const DinodeScan& scan, std::uint32_t recorded, std::string_view device) {
  if (scan.block_sizes.contains(recorded)) return recorded;
  const FoundDirectory* first = scan.first_system_directory();
  if (first == nullptr || first->block_size == scan.first_block_size) return scan.first_block_size;
  return fail(EINVAL,
              "{}: the superblock is damaged, and the device holds the remains of two volumes, with blocks of {} and "
              "{} bytes. Nothing was repaired. Restore the superblock from a backup",
              device, scan.first_block_size, first->block_size);
}

/// Collects a directory's parent and subdirectories. It needs no resource groups, and stops at a cycle of blocks.
class DirectoryLinks final : public WalkPolicy {
 public:
  explicit DirectoryLinks(std::uint64_t volume_blocks) : volume_blocks_(volume_blocks) {}
  Ruling rule(const Pointer& pointer) override {
    const bool follow = pointer.block.value < volume_blocks_ && seen_.insert(pointer.block).second;
    return {follow ? Ruling::Verdict::keep : Ruling::Verdict::drop};
  }
  void see_entry(const Dirent& dirent) override {
    if (name_of(dirent) == "..")
      parent = dirent.inum;
    else if (dirent.type == DT_DIR && name_of(dirent) != ".")
      subdirectories.emplace_back(dirent.inum.addr);
  }

  InodeIdentity parent{};
  std::vector<BlockNo> subdirectories;

 private:
  std::uint64_t volume_blocks_;
  std::set<BlockNo> seen_;
};

Task<Result<DirectoryLinks>> read_links(Volume& volume, BlockNo directory) {
  DirectoryLinks links(volume.blocks);
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  view<Dinode>(block).eattr = 0;
  if (!check_dinode(block, directory, volume.geometry)) co_return links;
  InodeWalk walk(volume, directory, block, links);
  CO_TRY_VOID(co_await walk.run());
  co_return links;
}

/// Loads the resource groups through a provisional superblock. load_groups() scans for their headers if `master` does
/// not lead to a rindex. The map stays empty if that fails, too.
Task<Result<>> load_provisional_groups(Volume& volume, BlockNo master) {
  std::vector<std::byte> sector(volume.disk.geometry().sector_bytes);
  auto& superblock = view<Superblock>(sector);
  superblock = volume.superblock;
  // A valid superblock needs two different addresses, but nothing reads the root directory.
  const std::uint64_t first = volume.geometry.superblock().value + 1;
  superblock.root_dir.addr = first;
  superblock.master_dir.addr = master.value > first && master.value < volume.blocks ? master.value : first + 1;
  superblock.root_dir.formal_ino = superblock.master_dir.formal_ino = 1;
  volume.disk.put(kSuperblockOffsetBytes, sector);
  const auto loaded = co_await load_groups(volume);
  volume.disk.drop_changes();
  if (!loaded && loaded.error().kind() == ErrorKind::device) co_return std::unexpected(loaded.error());
  co_return Result<>{};
}

Task<Result<>> read_allocations(Volume& volume, DinodeScan& scan) {
  for (FoundDirectory& directory : scan.directories)
    if (!volume.map.groups().empty() && !volume.map.contains(directory.address()))
      directory.allocation = Allocation::stale;
  for (const Group& group : volume.map.groups()) {
    const auto begin = std::ranges::lower_bound(scan.directories, group.data0, {}, &FoundDirectory::address);
    const auto end = std::ranges::lower_bound(scan.directories, group.end(), {}, &FoundDirectory::address);
    if (begin == end) continue;
    CO_TRY(const GroupStates states, co_await read_states(volume, group));
    if (states.lost) continue;
    for (FoundDirectory& directory : std::span(begin, end)) {
      const bool live = states.at(directory.address() - group.data0) == BlockState::dinode;
      directory.allocation = live ? Allocation::live : Allocation::stale;
    }
  }
  co_return Result<>{};
}

Task<Result<>> link_directories(Volume& volume, DinodeScan& scan) {
  for (FoundDirectory& directory : scan.directories) {
    if (directory.allocation == Allocation::stale) continue;
    CO_TRY(const DirectoryLinks links, co_await read_links(volume, directory.address()));
    directory.parent = links.parent;
    scan.named.insert(links.subdirectories.begin(), links.subdirectories.end());
  }
  co_return Result<>{};
}

/// Why an inode may be a top directory, from the strongest reason to the weakest.
enum class TopEvidence : std::uint8_t {
  confirmed,   ///< The superblock and a ".." name it.
  own_parent,  ///< It is its own parent, and the bitmap has it.
  possible,    ///< The superblock names it, or no directory does.
};

struct TopChoice {
  std::optional<InodeIdentity> inode;
  bool proven = false;
};

/// mkfs puts the system directories and the root close together, so the nearest of equal candidates wins.
TopChoice choose_top(const DinodeScan& scan, bool system, const std::optional<InodeIdentity>& recorded,
                     BlockNo neighbour) {
  std::optional<InodeIdentity> best;
  std::pair<TopEvidence, std::uint64_t> best_rank;
  std::map<TopEvidence, std::set<BlockNo>> candidates;
  const auto propose = [&](const InodeIdentity& inode, TopEvidence evidence) {
    const BlockNo address(inode.addr);
    candidates[evidence].insert(address);
    const std::pair rank(evidence, std::max(address, neighbour) - std::min(address, neighbour));
    if (best && rank >= best_rank) return;
    best = inode;
    best_rank = rank;
  };
  if (recorded) propose(*recorded, TopEvidence::possible);
  for (const FoundDirectory& directory : scan.directories) {
    if (directory.system != system || directory.allocation == Allocation::stale) continue;
    const BlockNo parent(directory.parent.addr);
    if (recorded && is_same_inode(directory.parent, *recorded))
      propose(*recorded, TopEvidence::confirmed);
    else if (parent == directory.address())
      propose(directory.identity,
              directory.allocation == Allocation::live ? TopEvidence::own_parent : TopEvidence::possible);
    else if (!scan.named.contains(directory.address()) && !scan.named.contains(parent) && !scan.has_directory(parent))
      propose(parent ? directory.parent : directory.identity, TopEvidence::possible);
  }
  return {best, best && best_rank.first != TopEvidence::possible && candidates[best_rank.first].size() == 1};
}

}  // namespace

void set_format(Superblock& superblock, std::uint32_t block_size) {
  superblock.header.set(MetaType::superblock);
  superblock.multihost_format = kMultihostFormat;
  if (superblock.fs_format < kFilesystemFormatMin || superblock.fs_format > kFilesystemFormatMax)
    superblock.fs_format = kFilesystemFormatMax;
  superblock.block_size = block_size;
  superblock.block_size_shift = static_cast<std::uint32_t>(std::countr_zero(block_size));
}

Task<Result<TopDirectories>> find_top_directories(WorkingCopy& disk, TopDirectories recorded) {
  CHECK_INVARIANT(!disk.changes(0, disk.geometry().size_bytes));
  CO_TRY(DinodeScan scan, co_await scan_for_dinodes(disk));
  if (scan.block_sizes.empty()) co_return TopDirectories{};
  CO_TRY(const std::uint32_t block_size, choose_block_size(scan, recorded.block_size, disk.name()));
  Superblock provisional{};
  set_format(provisional, block_size);
  Findings unreported([](const Finding&) { return Outcome::repaired; });
  Volume volume(disk, unreported, [](auto, auto, auto) {}, provisional);
  std::erase_if(scan.directories, [&](const FoundDirectory& directory) {
    return directory.block_size != block_size || directory.address().value >= volume.blocks;
  });

  // The master directory is the parent of all system directories.
  BlockNo likely_master(recorded.master.value_or(InodeIdentity{}).addr);
  if (const FoundDirectory* first = scan.first_system_directory(); first != nullptr && !recorded.master) {
    CO_TRY(const DirectoryLinks links, co_await read_links(volume, first->address()));
    likely_master = links.parent.addr != 0 ? BlockNo(links.parent.addr) : first->address();
  }
  CO_TRY_VOID(co_await load_provisional_groups(volume, likely_master));
  CO_TRY_VOID(co_await read_allocations(volume, scan));
  CO_TRY_VOID(co_await link_directories(volume, scan));
  const auto master =
      choose_top(scan, true, recorded.master, recorded.root ? BlockNo(recorded.root->addr) : likely_master);
  const auto root = choose_top(scan, false, recorded.root, master.inode ? BlockNo(master.inode->addr) : likely_master);
  co_return TopDirectories{block_size, master.inode, root.inode, master.proven && root.proven};
}

}  // namespace corral::fsck
