#include "fs/scrub/inode_examination.h"

#include <dirent.h>
#include <sys/stat.h>

#include "base/quoted.h"
#include "fs/core/names/dirent_block.h"
#include "fs/fsck/inode_checks.h"

namespace corral::scrub {

using fsck::PointerKind;

namespace {
bool is_attribute(PointerKind kind) {
  return kind >= PointerKind::ea_indirect;
}

bool is_identity(const std::optional<ondisk::InodeIdentity>& found, const ondisk::InodeIdentity& expected) {
  return found && found->addr.value() == expected.addr && found->formal_ino.value() == expected.formal_ino;
}
}  // namespace

bool InodeExamination::is_outside_slice(const fsck::Pointer& pointer) {
  if (pointer.kind != PointerKind::indirect || options_.for_repair || !S_ISREG(dinode().mode)) return false;
  if (!verdict_.resume && pointer.first > options_.from && blocks_.should_yield()) verdict_.resume = pointer.first;
  return verdict_.resume || pointer.first + pointer.span <= options_.from;
}

fsck::Ruling InodeExamination::rule(const fsck::Pointer& pointer) {
  using enum fsck::Ruling::Verdict;
  if (is_outside_slice(pointer)) return {skip};
  if (!blocks_.contains(pointer.block) || pointer.block == verdict_.object) {
    if (!blocks_.suspects_index(pointer.block)) lose(pointer);
    return {drop};
  }
  verdict_.has_sought |= pointer.block == options_.sought;
  if (pointer.kind == PointerKind::data) {
    if (!data_.empty() && data_.back().start + data_.back().length == pointer.block)
      ++data_.back().length;
    else
      data_.push_back({pointer.block, 1});
    return {keep};
  }
  if (!metadata_.insert(pointer.block).second) {
    // A bad slot of a hash table splits the slots of one leaf in two.
    if (pointer.kind != PointerKind::leaf)
      verdict_.leave_to_fsck(
          pointer.block, fmt::format("inode {}: it has block {} twice", verdict_.object.value, pointer.block.value));
    return {drop};
  }
  remains_.attribute_blocks += is_attribute(pointer.kind) ? 1 : 0;
  leaves_ += pointer.kind == PointerKind::leaf ? 1 : 0;
  return {.fresh = true};
}

void InodeExamination::refuse(const fsck::Pointer& pointer, const fsck::Ruling&) {
  metadata_.erase(pointer.block);
  remains_.attribute_blocks -= is_attribute(pointer.kind) ? 1 : 0;
  if (pointer.kind == PointerKind::leaf) bad_leaf_ = pointer.block;
  lose(pointer);
}

void InodeExamination::lose(const fsck::Pointer& pointer) {
  if (pointer.span == 0 || !S_ISREG(dinode().mode)) return;
  // A block that is cut off includes what was lost below it.
  while (!lost_.empty() && lost_.back().first >= pointer.first)
    lost_.pop_back();
  if (!lost_.empty() && lost_.back().second > pointer.first) lost_.back().second = pointer.first;
  if (lost_.empty() || lost_.back().second != pointer.first) lost_.emplace_back(pointer.first, 0);
  lost_.back().second = pointer.first + pointer.span;
}

void InodeExamination::list_lost_data() {
  const std::uint64_t size = dinode().size;
  const auto bytes = [&](std::uint64_t block) {
    return block < blocks_.geometry.blocks_for(size) ? block << blocks_.geometry.block_shift() : size;
  };
  for (std::size_t i = 0; i < lost_.size(); ++i) {
    const std::uint64_t begin = bytes(lost_[i].first);
    if (begin == size) return verdict_.losses.push_back("blocks past EOF");
    if (i == Verdict::kMostListed)
      return verdict_.losses.push_back(
          fmt::format("{} more ranges from byte {} to {}", lost_.size() - i, begin, bytes(lost_.back().second) - 1));
    verdict_.losses.push_back(fmt::format("bytes {} to {}", begin, bytes(lost_[i].second) - 1));
  }
}

void InodeExamination::lose_attributes() {
  verdict_.losses.emplace_back("extended attributes, which may include ACLs");
  const std::uint32_t mode = dinode().mode;
  const std::uint32_t narrowed = fsck::mode_without_acl(mode);
  if (narrowed == mode) return;
  verdict_.losses.push_back(
      fmt::format("the group's rights: mode {:04o} becomes {:04o}", mode & ALLPERMS, narrowed & ALLPERMS));
  ondisk::view<ondisk::Dinode>(dinode_).mode = narrowed;
}

void InodeExamination::note_fault(std::string text) {
  if (fault_.empty()) fault_ = std::move(text);
}

void InodeExamination::see_entry(const ondisk::Dirent& dirent) {
  const std::string name(ondisk::name_of(dirent));
  if (dirent.hash != ondisk::name_hash(name))
    note_fault(fmt::format("entry {} has a wrong hash", corral::quoted(name)));
  if (!ondisk::is_valid_name(name) || !seen_names_.insert(name).second)
    return note_fault(fmt::format("entry {} is invalid or a duplicate", corral::quoted(name)));
  if (name == "." || name == "..") {
    (name == "." ? dot_ : dot_dot_) = dirent.inum;
    return;
  }
  ++names_;
  remains_.nlink += dirent.type == DT_DIR ? 1 : 0;
  if (options_.for_repair) remains_.entries.push_back({name, dirent.inum, static_cast<std::uint8_t>(dirent.type)});
}

bool InodeExamination::see_dirent_block(BlockNo address, std::span<std::byte> block, bool) {
  if (address == verdict_.object) return false;
  ++sound_leaves_;
  if (const Result<> sound = check_leaf_block(block, address, blocks_.geometry); !sound)
    note_fault(sound.error().describe());
  // Equal names have one hash, and so are in one chain of leaves.
  if (!options_.for_repair && ondisk::view<ondisk::Leaf>(block).next == 0) seen_names_.clear();
  return false;
}

void InodeExamination::check_counts_and_dots() {
  if (!is_identity(dot_, dinode().num)) note_fault("its entry \".\" is missing or wrong");
  if (!dot_dot_ || (options_.parent && !is_identity(dot_dot_, *options_.parent)))
    note_fault("its entry \"..\" is missing or wrong");
  if (dinode().entries != names_ + 2)
    note_fault(fmt::format("it counts {} entries, expected {}", dinode().entries.value(), names_ + 2));
  if (dinode().nlink != remains_.nlink)
    note_fault(fmt::format("its link count is {}, expected {}", dinode().nlink.value(), remains_.nlink));
}

/// Unlike fsck, this takes no entries from behind a broken record. A deleted entry looks the same, and only a count of
/// all names could tell that its inode has one link too few.
std::optional<DirectoryRemains> InodeExamination::judge_directory(const fsck::InodeWalk& walk) {
  const BlockNo self = verdict_.object;
  if (dot_dot_ && options_.parent && dot_dot_->addr.value() != options_.parent->addr) {
    verdict_.leave_to_fsck(self, fmt::format("directory {}: it has a name in directory {}, but its \"..\" is {}",
                                             self.value, options_.parent->addr.value(), dot_dot_->addr.value()));
    return std::nullopt;
  }
  verdict_.is_directory = true;
  if (walk.directory_fault()) fault_ = *walk.directory_fault();
  check_counts_and_dots();
  if (fault_.empty()) return std::nullopt;
  verdict_.add({bad_leaf_ ? bad_leaf_ : self, fmt::format("directory {}: {}", self.value, fault_),
                fmt::format("rebuild it from the {} entries found", names_)});
  const bool loses_names = dinode().entries > names_ + 2;
  if (loses_names)
    verdict_.losses.push_back(
        fmt::format("up to {} names, whose files fsck.corral will put into lost+found", dinode().entries - names_ - 2));
  else if (bad_leaf_)
    verdict_.losses.emplace_back("a leaf without names");
  // fsck finds the intact leaves of a damaged hash table, and so their names.
  const bool is_hashed = (dinode().flags & ondisk::kDinodeHashedDirectory) != 0;
  // A directory with more blocks than its attributes take has leaves, whatever its flag says.
  const bool has_lost_table = is_hashed ? walk.bad_pointers() != 0 || sound_leaves_ == leaves_
                                        : dinode().blocks > 1 + remains_.attribute_blocks;
  const bool misses_leaves = loses_names && walk.directory_fault() && has_lost_table;
  const std::optional<ondisk::InodeIdentity> parent = options_.parent ? options_.parent : dot_dot_;
  if (misses_leaves || !parent) {
    verdict_.remedy = Remedy::fsck;
    return std::nullopt;
  }
  remains_.entries.insert(remains_.entries.begin(), {{".", dinode().num, DT_DIR}, {"..", *parent, DT_DIR}});
  remains_.old_blocks = walk.directory_blocks();
  return std::move(remains_);
}

Task<Result<>> InodeExamination::check_quota_changes() {
  for (const Extent& extent : std::exchange(data_, {})) {
    for (BlockNo block = extent.start; block < extent.start + extent.length; ++block) {
      CO_TRY(const fsck::BlockBytes bytes, co_await blocks_.read(block));
      if (const Result<> sound = ondisk::check_meta_header(bytes, block, ondisk::MetaType::quota_change); !sound)
        verdict_.leave_to_fsck(block, fmt::format("inode {}: {}", verdict_.object.value, sound.error().describe()));
      metadata_.insert(block);
    }
  }
  co_return Result<>{};
}

Task<Result<>> InodeExamination::check_allocation() {
  for (const BlockNo block : metadata_)
    CO_TRY_VOID(co_await blocks_.expect_state(ondisk::BlockState::used, {block, 1}));
  for (const Extent& extent : data_) {
    if ((dinode().flags & ondisk::kDinodeSystem) == 0 && blocks_.is_system(extent))
      verdict_.leave_to_fsck(extent.start,
                             fmt::format("inode {}: its extent at block {} overlaps a journal or the cluster area",
                                         verdict_.object.value, extent.start.value));
    CO_TRY_VOID(co_await blocks_.expect_state(ondisk::BlockState::used, extent));
  }
  co_return Result<>{};
}

Task<Result<std::optional<DirectoryRemains>>> InodeExamination::run() {
  const BlockNo inode = verdict_.object;
  CO_TRY(const fsck::OtherHeight lower, co_await fsck::check_height(blocks_, inode, dinode_));
  if (lower.may_be_foreign) verdict_.remedy = Remedy::fsck;
  fsck::InodeWalk walk(blocks_, inode, dinode_, *this);
  CO_TRY_VOID(co_await walk.run());
  CO_TRY(const fsck::OtherHeight greater, co_await fsck::find_greater_height(blocks_, inode, dinode_, walk));
  if (greater.height) {
    if (greater.may_be_foreign) verdict_.remedy = Remedy::fsck;
    ondisk::view<ondisk::Dinode>(dinode_).height = *greater.height;
    blocks_.write(inode, dinode_);
    InodeExamination again(blocks_, dinode_, verdict_, options_);
    co_return co_await again.run();
  }
  const std::uint64_t counted = dinode().blocks;
  fsck::check_block_count(blocks_, inode, dinode_, walk);
  // The surplus may be another file's blocks, and the low count is the only sign of that, unless the checksum
  // confirms the new count.
  if (counted < dinode().blocks && ondisk::seal_of(dinode_, inode) != ondisk::Seal::intact)
    verdict_.remedy = Remedy::fsck;
  list_lost_data();
  if (blocks_.loses_attributes()) lose_attributes();
  // A zeroed pointer looks like a hole, and only the block count shows it.
  if (verdict_.losses.empty() && S_ISREG(dinode().mode) && counted > dinode().blocks)
    verdict_.losses.push_back(fmt::format("up to {} blocks, which have become holes", counted - dinode().blocks));
  if (options_.is_quota_change) CO_TRY_VOID(co_await check_quota_changes());
  CO_TRY_VOID(co_await check_allocation());
  blocks_.set_metadata(std::move(metadata_));
  verdict_.has_data = S_ISREG(dinode().mode) && dinode().height != 0;
  co_return S_ISDIR(dinode().mode) ? judge_directory(walk) : std::nullopt;
}

}  // namespace corral::scrub
