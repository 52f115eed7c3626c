#include "fs/fsck/link_pass.h"

#include <algorithm>
#include <unordered_map>
#include <unordered_set>

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "base/quoted.h"
#include "fs/fsck/covered_names.h"
#include "fs/fsck/directory_layout.h"
#include "fs/fsck/inode_pass.h"
#include "fs/fsck/naming.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::string_view kLostAndFound = "lost+found";

std::string orphan_name(const InodeRecord& inode) {
  std::string_view kind = "file";
  if (inode.type == DT_DIR) kind = "dir";
  if (inode.type == DT_LNK) kind = "link";
  if (inode.type == DT_CHR || inode.type == DT_BLK) kind = "dev";
  if (inode.type == DT_FIFO) kind = "fifo";
  if (inode.type == DT_SOCK) kind = "socket";
  return fmt::format("lost_{}_{}", kind, inode.address);
}

/// Lets ".." lead to the parent.
class SetDotDot final : public FollowBlocks {
 public:
  SetDotDot(Volume& volume, InodeIdentity parent) : FollowBlocks(volume), parent_(parent) {}
  bool see_dirent_block(BlockNo, std::span<std::byte> block, bool) override {
    for (std::size_t offset = first_dirent_bytes(block); offset < block.size();) {
      auto& dirent = view<Dirent>(block, offset);
      offset += dirent.record_length;
      if (is_unused(dirent) || name_of(dirent) != "..") continue;
      dirent.inum = parent_;
      dirent.type = DT_DIR;
      return true;
    }
    return false;
  }

 private:
  InodeIdentity parent_;
};

Task<Result<>> cut_off(Volume& volume, DirectoryRecord& directory) {
  const BlockNo parent(directory.parent);
  if (!volume.found(Kind::directory, BlockNo(directory.address),
                    fmt::format("directory {} is its own ancestor", directory.address),
                    fmt::format("remove its name from directory {}", parent.value)))
    co_return Result<>{};
  co_return co_await remove_name(volume, parent, BlockNo(directory.address));
}

/// Directories that hold each other and hang nowhere.
Task<Result<>> break_cycles(Volume& volume) {
  enum class Seen : std::uint8_t { no, now, done };
  auto& directories = volume.inodes.directories();
  std::vector<Seen> seen(directories.size(), Seen::no);
  std::vector<std::size_t> way;
  for (std::size_t start = 0; start < directories.size(); ++start) {
    way.clear();
    std::size_t at = start;
    while (seen[at] == Seen::no) {
      seen[at] = Seen::now;
      way.push_back(at);
      const DirectoryRecord& here = directories[at];
      if (here.parent == 0 || here.parent == here.address) break;
      const DirectoryRecord* parent = volume.inodes.find_directory(BlockNo(here.parent));
      if (parent == nullptr) break;
      at = static_cast<std::size_t>(parent - directories.data());
    }
    // Back at a directory of this way that is not its end: the way goes round.
    const bool round = seen[at] == Seen::now && way.back() != at;
    if (round) CO_TRY_VOID(co_await cut_off(volume, directories[at]));
    for (std::size_t one : way)
      seen[one] = Seen::done;
  }
  co_return Result<>{};
}

/// What stands in a directory that is to be freed names nothing any more. Entries that were wrong, and stayed because
/// their removal was declined, were never counted.
Task<Result<>> forget_names(Volume& volume, BlockNo directory) {
  CO_TRY(const DirectoryContents contents, co_await read_directory(volume, directory));
  const bool system = volume.inodes.find(directory)->is(InodeRecord::kSystem);
  std::unordered_set<std::string> seen;
  for (const NameEntry& entry : contents.entries) {
    InodeRecord* inode = volume.inodes.find(BlockNo(entry.inode.addr));
    if (inode == nullptr || entry.name == "." || entry.name == "..") continue;
    if (!seen.insert(entry.name).second || inode->is(InodeRecord::kSystem) != system) continue;
    if (inode->type == DT_DIR) {
      DirectoryRecord* below = volume.inodes.find_directory(inode->number());
      if (below->parent != directory.value) continue;
      below->parent = 0;
    }
    --inode->names;
  }
  co_return Result<>{};
}

/// Deleted while it was open: no name, and the bitmap says so.
Task<Result<bool>> free_if_deleted(Volume& volume, InodeRecord& inode) {
  const bool deleted = inode.is(InodeRecord::kUnlinked) && !(inode.type == DT_DIR && inode.names > 1);
  const bool leftover = inode.is(InodeRecord::kSystem);
  if (!deleted && !leftover) co_return false;
  if (is_left_to_mount(volume, inode.number())) co_return true;
  const bool accepted =
      deleted ? volume.found(Kind::unlinked_inode, inode.number(),
                             fmt::format("inode {} was unlinked but not freed", inode.address), "free it")
              : volume.found(Kind::orphan, inode.number(),
                             fmt::format("inode {} is a system file without a name", inode.address), "free it");
  // Those in deleted directories were never counted.
  const bool gave_names = inode.type == DT_DIR && !inode.is(InodeRecord::kUnlinked);
  if (accepted && gave_names) CO_TRY_VOID(co_await forget_names(volume, inode.number()));
  if (accepted) CO_TRY_VOID(co_await free_inode(volume, inode.number()));
  co_return true;
}

/// The directory, which is made if it is not there.
Task<Result<BlockNo>> lost_and_found(Volume& volume) {
  CO_TRY(DirectoryContents root, co_await read_directory(volume, volume.root()));
  auto entry = std::ranges::find(root.entries, kLostAndFound, &NameEntry::name);
  if (entry != root.entries.end()) {
    const InodeRecord* inode = volume.inodes.find(BlockNo(entry->inode.addr));
    if (inode != nullptr && inode->type == DT_DIR) co_return inode->number();
    co_return fail(EEXIST, "/lost+found is not a directory");
  }
  co_return co_await make_inode(volume, volume.root(), std::string(kLostAndFound), S_IFDIR | 0700,
                                kDinodeJournaledData);
}

/// Gives orphans their names back that are still there, covered by other entries, and takes them off the list.
Task<Result<>> uncover_names(Volume& volume, std::vector<BlockNo>& orphans) {
  CO_TRY(const auto covered, co_await find_covered_names(volume, orphans));
  for (const auto& [orphan, name] : covered) {
    if (volume.damaged_directories.contains(name.directory)) continue;
    CO_TRY(const DirectoryContents contents, co_await read_directory(volume, name.directory));
    if (std::ranges::count(contents.entries, name.entry.name, &NameEntry::name) > 0) continue;
    std::erase(orphans, orphan);
    if (!volume.found(Kind::orphan, orphan,
                      fmt::format("inode {} has no name but {} in directory {}, which another entry covers",
                                  orphan.value, corral::quoted(name.entry.name), name.directory.value),
                      "uncover it"))
      continue;
    CO_TRY_VOID(volume.excuse(co_await add_names(volume, name.directory, {name.entry})));
  }
  co_return Result<>{};
}

Task<Result<>> name_in_lost_and_found(Volume& volume, std::vector<BlockNo> orphans) {
  std::vector<NameEntry> names;
  for (BlockNo orphan : orphans) {
    const InodeRecord* inode = volume.inodes.find(orphan);
    const std::string name = orphan_name(*inode);
    if (!volume.found(Kind::orphan, orphan, fmt::format("inode {} has no name", orphan.value),
                      fmt::format("name it /lost+found/{}", name)))
      continue;
    names.push_back({name, {inode->formal_ino, inode->address}, inode->type});
  }
  if (names.empty()) co_return Result<>{};
  auto place = co_await lost_and_found(volume);
  Result<> done = place ? Result<>{} : std::unexpected(place.error());
  if (place) {
    // A name that an earlier repair gave away is not given twice.
    CO_TRY(const DirectoryContents contents, co_await read_directory(volume, *place));
    for (NameEntry& name : names)
      while (std::ranges::count(contents.entries, name.name, &NameEntry::name) > 0)
        name.name += "_";
    done = co_await add_names(volume, *place, std::move(names));
  }
  co_return volume.excuse(done);
}

}  // namespace

bool is_left_to_mount(Volume& volume, BlockNo number) {
  const InodeRecord* inode = volume.mount_frees_unlinked ? volume.inodes.find(number) : nullptr;
  return inode != nullptr && inode->is(InodeRecord::kUnlinked) && inode->link_count == 0 &&
         volume.inodes.is_nameless(*inode);
}

Task<Result<>> reconnect_orphans(Volume& volume) {
  CO_TRY_VOID(co_await break_cycles(volume));
  std::vector<BlockNo> orphans;
  const std::size_t count = volume.inodes.inodes().size();
  // Directories first: the others may lose their names with them.
  for (const bool directories : {true, false}) {
    for (std::size_t i = 0; i < count; ++i) {
      InodeRecord& inode = volume.inodes.inodes()[i];
      if ((inode.type == DT_DIR) != directories || !volume.inodes.is_nameless(inode)) continue;
      CO_TRY(const bool deleted, co_await free_if_deleted(volume, inode));
      if (!deleted) orphans.push_back(inode.number());
    }
  }
  CO_TRY_VOID(co_await uncover_names(volume, orphans));
  co_return co_await name_in_lost_and_found(volume, std::move(orphans));
}

Task<Result<>> check_links(Volume& volume) {
  for (const DirectoryRecord& directory : volume.inodes.directories()) {
    const BlockNo address(directory.address);
    if (directory.parent == 0 || directory.parent == directory.dot_dot || volume.inodes.find(address) == nullptr)
      continue;
    const InodeRecord* parent = volume.inodes.find(BlockNo(directory.parent));
    if (parent == nullptr ||
        !volume.found(Kind::directory_entry, address,
                      fmt::format("directory {}: its \"..\" points to block {}, expected directory {}", address.value,
                                  directory.dot_dot, directory.parent),
                      "correct the entry"))
      continue;
    CO_TRY(BlockBytes block, co_await volume.read(address));
    SetDotDot set(volume, {parent->formal_ino, parent->address});
    InodeWalk walk(volume, address, block, set);
    CO_TRY_VOID(co_await walk.run());
    if (walk.dinode_changed()) volume.write(address, block);
  }
  for (const InodeRecord& inode : volume.inodes.inodes()) {
    if (inode.is(InodeRecord::kGone) || inode.names == inode.link_count || inode.names == 0) continue;
    if (is_left_to_mount(volume, inode.number())) continue;
    if (!volume.found(Kind::link_count, inode.number(),
                      fmt::format("inode {}: link count {}, expected {}", inode.address, inode.link_count, inode.names),
                      fmt::format("set it to {}", inode.names)))
      continue;
    CO_TRY(BlockBytes block, co_await volume.read(inode.number()));
    view<Dinode>(block).nlink = inode.names;
    volume.write(inode.number(), block);
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
