#include "fs/fsck/directory_pass.h"

#include <algorithm>
#include <iterator>
#include <map>
#include <set>
#include <unordered_set>

#include <dirent.h>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"
#include "base/quoted.h"
#include "fs/fsck/covered_names.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// Directories that an entry leads to.
class FindDirectories final : public FollowBlocks {
 public:
  using FollowBlocks::FollowBlocks;
  void see_entry(const Dirent& dirent) override {
    const std::string_view name = name_of(dirent);
    if (name == "." || name == "..") return;
    if (volume_.inodes.find_directory(BlockNo(dirent.inum.addr)) != nullptr) found.insert(BlockNo(dirent.inum.addr));
  }
  std::set<BlockNo> found;
};

Task<Result<std::set<BlockNo>>> directories_in(Volume& volume, BlockNo directory) {
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  FindDirectories find(volume);
  InodeWalk walk(volume, directory, block, find);
  CO_TRY_VOID(co_await walk.run());
  co_return std::move(find.found);
}

/// Directories that have a name in this one, but whose ".." leads to another one where they have a name, too: that one
/// is theirs.
Task<Result<std::set<BlockNo>>> find_strays(Volume& volume, BlockNo directory) {
  CO_TRY(const std::set<BlockNo> below, co_await directories_in(volume, directory));
  std::map<BlockNo, std::set<BlockNo>> elsewhere;
  for (const BlockNo child : below) {
    const BlockNo home(volume.inodes.find_directory(child)->dot_dot);
    if (home != directory && volume.inodes.find_directory(home) != nullptr) elsewhere[home].insert(child);
  }
  std::set<BlockNo> strays;
  for (const auto& [home, children] : elsewhere) {
    if (volume.inodes.find(home) == nullptr) continue;
    CO_TRY(const std::set<BlockNo> there, co_await directories_in(volume, home));
    std::ranges::set_intersection(children, there, std::inserter(strays, strays.end()));
  }
  co_return strays;
}

class CheckEntries final : public FollowBlocks {
 public:
  CheckEntries(Volume& volume, BlockNo directory, std::set<BlockNo> strays)
      : FollowBlocks(volume), directory_(directory), self_(volume.inodes.find(directory)), strays_(std::move(strays)) {}

  bool see_dirent_block(BlockNo address, std::span<std::byte> block, bool starts_names) override;
  std::uint32_t entries() const { return entries_; }

 private:
  /// Why the entry cannot stay; empty if it can.
  std::string reason_to_remove(const Dirent& dirent, const InodeRecord* target);
  bool check_entry(BlockNo address, Dirent& dirent, bool& remove);
  bool check_length(BlockNo address, Dirent& dirent);
  bool check_fields(BlockNo address, Dirent& dirent, const InodeRecord& target);
  bool check_dots(BlockNo address, Dirent& dirent);
  bool check_leaf_count(BlockNo address, std::span<std::byte> block, std::uint32_t entries);
  std::string describe(const Dirent& dirent) const {
    return fmt::format("directory {}: entry {}", directory_.value, quoted(name_of(dirent)));
  }

  BlockNo directory_;
  InodeRecord* self_;
  std::set<BlockNo> strays_;
  std::unordered_set<std::string> names_;
  std::uint32_t entries_ = 0;
};

std::string CheckEntries::reason_to_remove(const Dirent& dirent, const InodeRecord* target) {
  if (!is_valid_name(name_of(dirent))) return "has an invalid name";
  if (target == nullptr) return fmt::format("points to block {}, where there is no inode", dirent.inum.addr.value());
  if (target->is(InodeRecord::kSystem) != self_->is(InodeRecord::kSystem))
    return fmt::format("points to inode {}, which is {} system file", target->address,
                       self_->is(InodeRecord::kSystem) ? "no" : "a");
  if (names_.contains(std::string(name_of(dirent)))) return "is a duplicate";
  if (target->type != DT_DIR && target->is(InodeRecord::kSystem) && target->names > 0)
    return fmt::format("points to system file {}, which has a name already", target->address);
  if (target->type != DT_DIR) return {};
  if (target->number() == volume_.root() || target->number() == volume_.master() || target->number() == directory_)
    return fmt::format("points to directory {}, which cannot be below this one", target->address);
  const DirectoryRecord* record = volume_.inodes.find_directory(target->number());
  if (record->parent != 0 || strays_.contains(target->number()))
    return fmt::format("points to directory {}, which has a name in directory {}", target->address,
                       record->parent != 0 ? record->parent : record->dot_dot);
  return {};
}

/// A name that does not have the entry's hash: where a longer or shorter one has it, its length is wrong, else the
/// hash.
bool CheckEntries::check_length(BlockNo address, Dirent& dirent) {
  if (dirent.hash == name_hash(name_of(dirent))) return false;
  const std::size_t length = name_length_by_hash(dirent, dirent.record_length - sizeof(Dirent));
  if (length == 0 || !volume_.found(Kind::directory_entry, address,
                                    fmt::format("{}: its name has {} bytes, expected {}", describe(dirent),
                                                dirent.name_length.value(), length),
                                    fmt::format("set it to {}", length)))
    return false;
  dirent.name_length = static_cast<std::uint16_t>(length);
  return true;
}

bool CheckEntries::check_fields(BlockNo address, Dirent& dirent, const InodeRecord& target) {
  bool changed = false;
  auto mend = [&](auto& field, auto right, std::string_view what) {
    if (field == right) return;
    if (!volume_.found(Kind::directory_entry, address,
                       fmt::format("{}: {} {}, expected {}", describe(dirent), what, field.value(), right),
                       fmt::format("set it to {}", right)))
      return;
    field = right;
    changed = true;
  };
  mend(dirent.hash, name_hash(name_of(dirent)), "hash");
  mend(dirent.inum.formal_ino, target.formal_ino, "formal inode number");
  mend(dirent.type, std::uint16_t{target.type}, "type");
  return changed;
}

/// "." and "..": where ".." has to lead is known only when all directories have been read.
bool CheckEntries::check_dots(BlockNo address, Dirent& dirent) {
  if (name_of(dirent) == ".") {
    if (dirent.inum.addr == self_->address) return check_fields(address, dirent, *self_);
    if (!volume_.found(Kind::directory_entry, address,
                       fmt::format("{}: points to block {}, expected the directory itself", describe(dirent),
                                   dirent.inum.addr.value()),
                       "correct the entry"))
      return false;
    dirent.inum = {self_->formal_ino, self_->address};
    check_fields(address, dirent, *self_);
    return true;
  }
  const InodeRecord* parent = volume_.inodes.find(BlockNo(dirent.inum.addr));
  return parent != nullptr && parent->type == DT_DIR && check_fields(address, dirent, *parent);
}

bool CheckEntries::check_entry(BlockNo address, Dirent& dirent, bool& remove) {
  const std::string name(name_of(dirent));
  if ((name == "." || name == "..") && names_.insert(name).second) return check_dots(address, dirent);
  InodeRecord* target = volume_.inodes.find(BlockNo(dirent.inum.addr));
  const std::string reason = reason_to_remove(dirent, target);
  if (!reason.empty()) {
    remove = volume_.found(Kind::directory_entry, address, fmt::format("{}: {}", describe(dirent), reason),
                           "remove the entry");
    return remove;
  }
  names_.insert(name);
  ++target->names;
  if (target->type == DT_DIR) {
    volume_.inodes.find_directory(target->number())->parent = directory_.value;
    ++self_->names;
  }
  return check_fields(address, dirent, *target);
}

bool CheckEntries::check_leaf_count(BlockNo address, std::span<std::byte> block, std::uint32_t entries) {
  if (!has_meta_type(block, MetaType::leaf)) return false;
  auto& leaf = view<Leaf>(block);
  if (leaf.entries == entries) return false;
  if (!volume_.found(Kind::directory, address,
                     fmt::format("directory {}: leaf {} counts {} entries, expected {}", directory_.value,
                                 address.value, leaf.entries.value(), entries),
                     fmt::format("set it to {}", entries)))
    return false;
  leaf.entries = static_cast<std::uint16_t>(entries);
  return true;
}

bool CheckEntries::see_dirent_block(BlockNo address, std::span<std::byte> block, bool starts_names) {
  if (starts_names) names_.clear();
  bool changed = false;
  std::uint32_t entries = 0;
  std::size_t before = 0;
  // The walk has found every record to be sound.
  for (std::size_t offset = first_dirent_bytes(block); offset < block.size();) {
    auto& dirent = view<Dirent>(block, offset);
    const std::size_t next = offset + dirent.record_length;
    bool remove = false;
    if (!is_unused(dirent)) {
      changed |= check_length(address, dirent);
      changed |= check_entry(address, dirent, remove);
      if (!remove) ++entries;
    }
    if (remove) {
      remove_dirent(block, before, offset);
      if (before == 0) before = offset;
    } else {
      before = offset;
    }
    offset = next;
  }
  changed |= check_leaf_count(address, block, entries);
  entries_ += entries;
  return changed;
}

Task<Result<>> check_directory(Volume& volume, BlockNo directory) {
  CO_TRY(std::set<BlockNo> strays, co_await find_strays(volume, directory));
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  CheckEntries check(volume, directory, std::move(strays));
  InodeWalk walk(volume, directory, block, check);
  CO_TRY_VOID(co_await walk.run());
  auto& dinode = view<Dinode>(block);
  bool changed = walk.dinode_changed();
  if (!walk.directory_fault() && dinode.entries != check.entries() &&
      volume.found(Kind::directory, directory,
                   fmt::format("directory {}: counts {} entries, expected {}", directory.value, dinode.entries.value(),
                               check.entries()),
                   fmt::format("set it to {}", check.entries()))) {
    dinode.entries = check.entries();
    changed = true;
  }
  if (changed) volume.write(directory, block);
  co_return Result<>{};
}

}  // namespace

Task<Result<>> check_directories(Volume& volume) {
  for (InodeRecord& record : volume.inodes.inodes())
    record.names = record.type == DT_DIR ? 1 : 0;
  for (BlockNo top : {volume.root(), volume.master()}) {
    InodeRecord* record = volume.inodes.find(top);
    DirectoryRecord* directory = volume.inodes.find_directory(top);
    if (record == nullptr || directory == nullptr) continue;
    record->names = 2;
    directory->parent = top.value;
  }
  // Deleted ones count only if they turn out to have a name.
  for (const bool deleted : {false, true}) {
    const std::size_t count = volume.inodes.directories().size();
    for (std::size_t i = 0; i < count; ++i) {
      volume.progress("directories", i, count);
      const DirectoryRecord& directory = volume.inodes.directories()[i];
      const InodeRecord* record = volume.inodes.find(BlockNo(directory.address));
      if (record == nullptr || record->is(InodeRecord::kUnlinked) != deleted) continue;
      if (deleted && directory.parent == 0) continue;
      CO_TRY_VOID(co_await check_directory(volume, record->number()));
    }
  }
  co_return Result<>{};
}

bool accept_names(Volume& volume) {
  const auto is_top = [&volume](BlockNo place, bool system) {
    const InodeRecord* inode = volume.inodes.find(place);
    return inode != nullptr && inode->type == DT_DIR && inode->is(InodeRecord::kSystem) == system;
  };
  if (!volume.name_balance.even() || !is_top(volume.root(), false) || !is_top(volume.master(), true)) return false;
  for (InodeRecord& inode : volume.inodes.inodes())
    inode.names = inode.link_count;
  for (DirectoryRecord& directory : volume.inodes.directories())
    directory.parent = directory.dot_dot;
  return true;
}

}  // namespace corral::fsck
