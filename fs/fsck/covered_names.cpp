#include "fs/fsck/covered_names.h"

#include <algorithm>

#include <dirent.h>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

std::size_t name_length_by_hash(const Dirent& dirent, std::size_t room) {
  for (std::size_t length = 1; length <= std::min<std::size_t>(room, kNameMaxBytes); ++length)
    if (dirent.hash == name_hash({dirent.name(), length})) return length;
  return 0;
}

namespace {

using NamesByBlock = std::multimap<BlockNo, CoveredName>;

class FindCovered final : public FollowBlocks {
 public:
  FindCovered(Volume& volume, BlockNo directory, const std::vector<BlockNo>& nameless, NamesByBlock& found)
      : FollowBlocks(volume), directory_(directory), nameless_(nameless), found_(found) {}

  bool see_dirent_block(BlockNo, std::span<std::byte> block, bool) override {
    for (std::size_t offset = first_dirent_bytes(block); offset < block.size();) {
      const auto& dirent = view<Dirent>(block, offset);
      const std::size_t end = offset + dirent.record_length;
      const std::size_t name_length = is_unused(dirent) ? 0 : dirent.name_length.value();
      for (std::size_t at = offset + dirent_bytes(name_length); at + dirent_bytes(1) <= end; at += 8)
        consider(view<Dirent>(block, at), end - at);
      offset = end;
    }
    return false;
  }

 private:
  void consider(const Dirent& dirent, std::size_t room) {
    const BlockNo address(dirent.inum.addr);
    const std::size_t length = dirent.name_length;
    if (length == 0 || length > kNameMaxBytes || dirent_bytes(length) > room) return;
    if (!std::ranges::binary_search(nameless_, address)) return;
    const InodeRecord* inode = volume_.inodes.find(address);
    const std::string_view name = name_of(dirent);
    if (inode == nullptr || dirent.inum.formal_ino != inode->formal_ino || dirent.type != inode->type) return;
    if (dirent.hash != name_hash(name) || !is_valid_name(name) || name == "." || name == "..") return;
    if (inode->type == DT_DIR && volume_.inodes.find_directory(address)->dot_dot != directory_.value) return;
    found_.emplace(address, CoveredName{directory_, {std::string(name), dirent.inum, inode->type}});
  }

  BlockNo directory_;
  const std::vector<BlockNo>& nameless_;
  NamesByBlock& found_;
};

}  // namespace

Task<Result<std::map<BlockNo, CoveredName>>> find_covered_names(Volume& volume, const std::vector<BlockNo>& nameless) {
  std::vector<BlockNo> sorted = nameless;
  std::ranges::sort(sorted);
  NamesByBlock found;
  const std::size_t count = sorted.empty() ? 0 : volume.inodes.directories().size();
  for (std::size_t i = 0; i < count; ++i) {
    const BlockNo directory(volume.inodes.directories()[i].address);
    const InodeRecord* inode = volume.inodes.find(directory);
    if (inode == nullptr || inode->is(InodeRecord::kUnlinked) || inode->is(InodeRecord::kSystem)) continue;
    CO_TRY(BlockBytes block, co_await volume.read(directory));
    FindCovered policy(volume, directory, sorted, found);
    InodeWalk walk(volume, directory, block, policy);
    CO_TRY_VOID(co_await walk.run());
  }
  std::map<BlockNo, CoveredName> single;
  for (const auto& [inode, name] : found)
    if (found.count(inode) == 1) single.emplace(inode, name);
  co_return single;
}

}  // namespace corral::fsck
