#include "fs/fsck/naming.h"

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/inode_pass.h"
#include "fs/fsck/new_blocks.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// Removes the one entry for `child`.
class RemoveEntry final : public FollowBlocks {
 public:
  RemoveEntry(Volume& volume, BlockNo child) : FollowBlocks(volume), child_(child) {}
  bool see_dirent_block(BlockNo, std::span<std::byte> block, bool) override {
    std::size_t before = 0;
    for (std::size_t offset = first_dirent_bytes(block); offset < block.size();) {
      const auto& dirent = view<Dirent>(block, offset);
      const std::string_view name = name_of(dirent);
      if (!is_unused(dirent) && dirent.inum.addr == child_.value && name != "." && name != "..") {
        remove_dirent(block, before, offset);
        if (has_meta_type(block, MetaType::leaf))
          view<Leaf>(block).entries = static_cast<std::uint16_t>(view<Leaf>(block).entries - 1);
        removed = true;
        return true;
      }
      before = offset;
      offset += dirent.record_length;
    }
    return false;
  }
  bool removed = false;

 private:
  BlockNo child_;
};

}  // namespace

Task<Result<>> add_names(Volume& volume, BlockNo directory, std::vector<NameEntry> names) {
  // Laying out a damaged directory, whose repair was declined, would drop the names that cannot be read.
  if (volume.damaged_directories.contains(directory))
    co_return fail(EBUSY, "directory {} is damaged and was not repaired", directory.value);
  CO_TRY(DirectoryContents contents, co_await read_directory(volume, directory));
  contents.entries.insert(contents.entries.end(), names.begin(), names.end());
  CO_TRY_VOID(co_await lay_out_directory(volume, directory, std::move(contents.entries), contents.blocks));
  for (const NameEntry& name : names) {
    InodeRecord* inode = volume.inodes.find(BlockNo(name.inode.addr));
    ++inode->names;
    inode->flags &= static_cast<std::uint16_t>(~InodeRecord::kUnlinked);
    if (name.type != DT_DIR) continue;
    ++volume.inodes.find(directory)->names;
    volume.inodes.find_directory(inode->number())->parent = directory.value;
  }
  co_return Result<>{};
}

Task<Result<>> remove_name(Volume& volume, BlockNo directory, BlockNo child) {
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  RemoveEntry remove(volume, child);
  InodeWalk walk(volume, directory, block, remove);
  CO_TRY_VOID(co_await walk.run());
  if (!remove.removed) co_return Result<>{};
  view<Dinode>(block).entries = view<Dinode>(block).entries - 1;
  volume.write(directory, block);
  InodeRecord* inode = volume.inodes.find(child);
  --inode->names;
  if (inode->type != DT_DIR) co_return Result<>{};
  --volume.inodes.find(directory)->names;
  volume.inodes.find_directory(child)->parent = 0;
  co_return Result<>{};
}

Task<Result<BlockNo>> make_inode(Volume& volume, BlockNo directory, std::string name, std::uint32_t mode,
                                 std::uint32_t flags, std::uint32_t payload_format) {
  CO_TRY(const auto blocks, co_await take_blocks(volume, 1, Use::dinode));
  if (!blocks) co_return fail(ENOSPC, "there is no free block for {}", name);
  const BlockNo address = blocks->front();
  BlockBytes block = new_dinode(volume, address, mode, flags);
  auto& dinode = view<Dinode>(block);
  dinode.payload_format = payload_format;
  const InodeIdentity self = dinode.num;
  volume.write(address, block);
  const std::uint8_t type = S_ISDIR(mode) ? DT_DIR : DT_REG;
  if (type == DT_DIR) {
    const InodeRecord* parent = volume.inodes.find(directory);
    std::vector<NameEntry> dots = {{".", self, DT_DIR}, {"..", {parent->formal_ino, parent->address}, DT_DIR}};
    CO_TRY_VOID(co_await lay_out_directory(volume, address, std::move(dots), {}));
  }
  CO_TRY_VOID(co_await take_inode(volume, address));
  if (type == DT_DIR) volume.inodes.find(address)->names = 1;
  CO_TRY_VOID(co_await add_names(volume, directory, {{std::move(name), self, type}}));
  co_return address;
}

}  // namespace corral::fsck
