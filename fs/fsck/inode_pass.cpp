#include "fs/fsck/inode_pass.h"

#include <algorithm>

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/dinode_mend.h"
#include "fs/fsck/directory_layout.h"
#include "fs/fsck/group_states.h"
#include "fs/fsck/inode_checks.h"
#include "fs/fsck/inode_walk.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// Also repairs the tree, and counts a directory's names.
class FirstClaims final : public ClaimBlocks {
 public:
  FirstClaims(Volume& volume, BlockNo inode, const Dinode& dinode)
      : ClaimBlocks(volume), names_(volume.name_balance, inode, (dinode.flags & kDinodeSystem) != 0) {}

  void see_entry(const Dirent& dirent) override;
  bool see_dirent_block(BlockNo, std::span<std::byte> block, bool starts_names) override {
    names_.see_block(block, starts_names);
    return false;
  }
  bool repairs() const override { return true; }

  DirectoryNames& names() { return names_; }
  bool has_dot() const { return has_dot_; }
  std::uint64_t dot_dot() const { return dot_dot_; }

 private:
  DirectoryNames names_;
  bool has_dot_ = false;
  std::uint64_t dot_dot_ = 0;
};

void FirstClaims::see_entry(const Dirent& dirent) {
  names_.see_name(dirent);
  const std::string_view name = name_of(dirent);
  has_dot_ |= name == ".";
  if (name == "..") dot_dot_ = dirent.inum.addr;
}

InodeRecord record_of(BlockNo inode, const Dinode& dinode, bool unlinked) {
  InodeRecord record;
  record.address = inode.value;
  record.formal_ino = dinode.num.formal_ino;
  record.link_count = dinode.nlink;
  record.type = static_cast<std::uint8_t>(IFTODT(dinode.mode.value()));
  if ((dinode.flags & kDinodeSystem) != 0) record.flags |= InodeRecord::kSystem;
  if (unlinked) record.flags |= InodeRecord::kUnlinked;
  return record;
}

/// Of most inodes nothing is kept but their part in the balance: list_all_inodes() reads them again where it is uneven.
void record_inode(Volume& volume, BlockNo inode, const Dinode& dinode, bool unlinked, const InodeWalk& walk,
                  FirstClaims& claims) {
  volume.name_balance.add_inode(inode, dinode);
  // It may have a name or not; the balance knows of neither.
  if (unlinked) volume.name_balance.upset();
  if (dinode.num.formal_ino < kFormalInoLimit)
    volume.next_formal_ino = std::max(volume.next_formal_ino, dinode.num.formal_ino + 1);
  if (S_ISDIR(dinode.mode)) {
    claims.names().compare_count(dinode.entries);
    // The top ones have no name.
    const bool top = inode == volume.root() || inode == volume.master();
    if (!top) volume.name_balance.add_directory(inode, BlockNo(claims.dot_dot()));
    if (top && claims.dot_dot() != inode.value) volume.name_balance.upset();
    std::optional<std::string> fault = walk.directory_fault();
    if (!fault && !claims.has_dot()) fault = "it has no entry \".\"";
    if (!fault && claims.dot_dot() == 0) fault = "it has no entry \"..\"";
    // What was deleted is on its way to be freed.
    if (fault && !unlinked) {
      volume.damaged_directories[inode] = {*fault, walk.directory_blocks()};
    }
    volume.inodes.add(DirectoryRecord{.address = inode.value, .parent = 0, .dot_dot = claims.dot_dot()});
  }
  if (S_ISDIR(dinode.mode) || (dinode.flags & kDinodeSystem) != 0)
    volume.inodes.add(record_of(inode, dinode, unlinked));
}

Task<Result<>> claim_inode(Volume& volume, BlockNo inode, BlockBytes block, bool unlinked) {
  if (volume.map.use(inode) != Use::none) volume.duplicates.insert(inode);
  volume.map.set_use(inode, Use::dinode);
  volume.inode_in_check = inode;
  check_file_type(volume, inode, block);
  CO_TRY_VOID(co_await check_height(volume, inode, block));
  FirstClaims claims(volume, inode, view<Dinode>(block));
  InodeWalk walk(volume, inode, block, claims);
  CO_TRY_VOID(co_await walk.run());
  narrow_mode_after_loss(volume, inode, block, walk);
  auto& dinode = view<Dinode>(block);
  CO_TRY(const OtherHeight greater, co_await find_greater_height(volume, inode, block, walk));
  if (greater.height) {
    ReleaseBlocks release(volume);
    InodeWalk back(volume, inode, block, release);
    CO_TRY_VOID(co_await back.run());
    dinode.height = *greater.height;
    volume.write(inode, block);
    volume.map.set_use(inode, Use::none);
    co_return co_await claim_inode(volume, inode, std::move(block), unlinked);
  }
  check_block_count(volume, inode, block, walk);
  record_inode(volume, inode, dinode, unlinked, walk, claims);
  co_return Result<>{};
}

Task<Result<>> look_at_state(Volume& volume, BlockNo inode, BlockState state) {
  CO_TRY(BlockBytes block, co_await volume.read(inode));
  if (!check_dinode(block, inode, volume.geometry)) {
    CO_TRY(const bool mended, co_await mend_dinode(volume, inode, block));
    if (!mended) co_return Result<>{};
  }
  co_return co_await claim_inode(volume, inode, std::move(block), state == BlockState::unlinked);
}

/// Without a bitmap every block may be an inode; those that were deleted have no links any more.
Task<Result<>> look_for_lost(Volume& volume, BlockNo inode) {
  if (volume.map.use(inode) != Use::none) co_return Result<>{};
  CO_TRY(BlockBytes block, co_await volume.read(inode));
  if (!check_dinode(block, inode, volume.geometry) || view<Dinode>(block).nlink == 0) co_return Result<>{};
  co_return co_await claim_inode(volume, inode, std::move(block), false);
}

bool is_dinode_state(BlockState state) {
  return state == BlockState::dinode || state == BlockState::unlinked;
}

/// The indexes of the group's blocks that may be dinodes.
std::vector<std::uint32_t> possible_dinodes(const Group& group, const GroupStates& states) {
  std::vector<std::uint32_t> found;
  for (std::uint32_t i = 0; i < group.data; i += kBlocksPerBitmapByte) {
    if ((states.bytes[i / kBlocksPerBitmapByte] & 0xAAu) == 0 && !states.lost) continue;
    for (std::uint32_t index = i; index < i + kBlocksPerBitmapByte; ++index)
      if (states.lost || is_dinode_state(states.at(index))) found.push_back(index);
  }
  return found;
}

Task<Result<>> scan_group(Volume& volume, const Group& group) {
  CO_TRY(const GroupStates states, co_await read_states(volume, group));
  const std::vector<std::uint32_t> indexes = possible_dinodes(group, states);
  // Dinodes that lie closer together come with the sequential readahead.
  const std::uint64_t far = volume.geometry.blocks_for(std::uint64_t{64} << 10);
  const auto expect = [&](std::size_t next) {
    if (next + 1 == indexes.size() || indexes[next + 1] - indexes[next] > far)
      volume.expect(group.data0 + indexes[next]);
  };
  for (std::size_t i = 0; i < indexes.size(); ++i) {
    slide_window(i, indexes.size(), expect);
    const BlockState state = states.at(indexes[i]);
    const BlockNo block = group.data0 + indexes[i];
    Task<Result<>> look = is_dinode_state(state) ? look_at_state(volume, block, state) : look_for_lost(volume, block);
    CO_TRY_VOID(co_await look);
  }
  co_return Result<>{};
}

/// Inodes that names lead to and the bitmaps do not know. Where there are any, the balance is uneven.
Task<Result<>> look_for_unmarked(Volume& volume) {
  if (volume.name_balance.even()) co_return Result<>{};
  const auto is_open = [&volume](BlockNo block) {
    if (!volume.map.contains(block)) return false;
    const Use use = volume.map.use(block);
    return use == Use::none || use == Use::data;
  };
  std::vector<BlockNo> directories;
  for (const DirectoryRecord& directory : volume.inodes.directories())
    directories.emplace_back(directory.address);
  while (!directories.empty()) {
    std::map<BlockNo, std::uint64_t> suspects;  ///< with the formal number that the name gives
    for (const BlockNo directory : directories) {
      CO_TRY(const DirectoryContents contents, co_await read_directory(volume, directory));
      for (const NameEntry& entry : contents.entries) {
        if (is_open(BlockNo(entry.inode.addr))) suspects.emplace(entry.inode.addr, entry.inode.formal_ino);
      }
    }
    directories.clear();
    for (const auto& [inode, formal_ino] : suspects) {
      if (!is_open(inode)) continue;
      CO_TRY(BlockBytes block, co_await volume.read(inode));
      if (!check_dinode(block, inode, volume.geometry) || view<Dinode>(block).num.formal_ino != formal_ino) continue;
      if (S_ISDIR(view<Dinode>(block).mode)) directories.push_back(inode);
      CO_TRY_VOID(co_await claim_inode(volume, inode, std::move(block), false));
    }
  }
  co_return Result<>{};
}

}  // namespace

Task<Result<>> check_inodes(Volume& volume) {
  const std::size_t count = volume.map.groups().size();
  for (std::size_t i = 0; i < count; ++i) {
    volume.progress("inodes", i, count);
    expect_bitmaps(volume, i);
    CO_TRY_VOID(co_await scan_group(volume, volume.map.groups()[i]));
  }
  CO_TRY_VOID(co_await look_for_unmarked(volume));
  volume.inodes.sort();
  co_return Result<>{};
}

Task<Result<>> list_all_inodes(Volume& volume) {
  CO_TRY_VOID(co_await load_states(volume));
  std::vector<InodeRecord> all;
  all.reserve(volume.map.count(Use::dinode));
  const std::size_t count = volume.map.groups().size();
  for (std::size_t i = 0; i < count; ++i) {
    volume.progress("list of inodes", i, count);
    const Group& group = volume.map.groups()[i];
    for (BlockNo inode = group.data0; inode < group.end(); ++inode) {
      if (volume.map.use(inode) != Use::dinode) continue;
      CO_TRY(const BlockBytes block, co_await volume.read(inode));
      all.push_back(record_of(inode, view<Dinode>(block), volume.map.on_disk(inode) == BlockState::unlinked));
    }
  }
  volume.inodes.replace(std::move(all));
  co_return Result<>{};
}

Task<Result<>> take_inode(Volume& volume, BlockNo inode) {
  CO_TRY(BlockBytes block, co_await volume.read(inode));
  volume.map.set_use(inode, Use::none);
  volume.inodes.forget(inode);
  CO_TRY_VOID(co_await claim_inode(volume, inode, std::move(block), false));
  volume.inodes.sort();
  co_return Result<>{};
}

Task<Result<>> free_inode(Volume& volume, BlockNo inode) {
  CO_TRY(BlockBytes block, co_await volume.read(inode));
  ReleaseBlocks release(volume);
  InodeWalk walk(volume, inode, block, release);
  CO_TRY_VOID(co_await walk.run());
  volume.map.set_use(inode, Use::none);
  if (InodeRecord* record = volume.inodes.find(inode)) record->flags |= InodeRecord::kGone;
  co_return Result<>{};
}

}  // namespace corral::fsck
