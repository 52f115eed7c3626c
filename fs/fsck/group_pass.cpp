#include "fs/fsck/group_pass.h"

#include <algorithm>
#include <cstring>

#include "base/ondisk/checksum.h"
#include "base/ondisk/group_shape.h"
#include "base/ondisk/new_journal.h"
#include "base/ondisk/statfs_file.h"
#include "base/ondisk/validate.h"
#include "fs/fsck/group_gaps.h"
#include "fs/fsck/group_states.h"
#include "journal/offline/volume_reader.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::uint64_t kLargestIndexBytes = std::uint64_t{1} << 28;
/// Only the small files of each journal lie between the master directory and the rindex.
constexpr std::uint64_t kIndexSearchBytes = std::uint64_t{1} << 30;

/// mkfs puts a group's data right after its bitmaps. A copy of its header, in a journal or a stored image, is at
/// another address.
bool is_in_place(const Group& group) {
  return group.data0 == group.addr + group.length;
}

class GroupFinder {
 public:
  explicit GroupFinder(Volume& volume) : volume_(volume), first_(volume.geometry.superblock() + 1) {}

  Task<Result<>> run();
  /// Fails unless the groups hold every referenced block, and their headers and bitmaps overwrite none.
  Task<Result<>> verify();
  std::vector<Group>& groups() { return groups_; }
  /// Empty: the index on the disk is right.
  const std::string& problem() const { return problem_; }

 private:
  void note(std::string problem) {
    if (problem_.empty()) problem_ = std::move(problem);
  }
  Task<Result<>> read_index();
  Task<Result<OfflineInode>> find_nameless_index(const VolumeReader& reader);
  Task<Result<>> add_headerless_groups();
  Task<Result<>> take_entry(const ResourceGroupIndexEntry& entry, std::uint64_t index);
  Task<Result<std::optional<Group>>> header_at(BlockNo block);
  bool overlaps(const Group& group) const;
  bool add(const Group& group);
  Task<Result<bool>> is_stale(Group group);
  Task<Result<bool>> may_lack_groups();
  Task<Result<>> add_referenced_groups();
  std::vector<GroupGap> gaps() const;
  Task<Result<>> fill_gap(BlockNo begin, BlockNo end);
  Task<Result<bool>> worth_searching(BlockNo begin, BlockNo end);
  Task<Result<>> collect_references();
  Task<Result<>> infer_groups(BlockNo begin, BlockNo end, std::uint64_t least_blocks = kLeastGroupBlocks);

  Volume& volume_;
  BlockNo first_;
  std::vector<Group> groups_;  ///< sorted, none overlapping
  std::vector<Group> doubtful_;
  std::uint64_t expected_ = 0;  ///< entries that the index has room for
  std::string problem_;
  std::string lookup_problem_;  ///< why the master directory does not lead to the rindex
  std::string doubt_;           ///< why no layout can be proven
  /// Collected only once the rindex is in doubt, so that a healthy volume is read once.
  std::optional<References> references_;
};

bool GroupFinder::overlaps(const Group& group) const {
  auto behind = std::ranges::upper_bound(groups_, group.addr, {}, &Group::addr);
  if (behind != groups_.end() && behind->addr < group.end()) return true;
  return behind != groups_.begin() && (behind - 1)->end() > group.addr;
}

bool GroupFinder::add(const Group& group) {
  if (overlaps(group)) return false;
  groups_.insert(std::ranges::upper_bound(groups_, group.addr, {}, &Group::addr), group);
  return true;
}

/// The group that a sound header describes; old kernels did not store its size.
Task<Result<std::optional<Group>>> GroupFinder::header_at(BlockNo block) {
  if (block < first_ || block.value >= volume_.blocks) co_return std::nullopt;
  CO_TRY(const BlockBytes bytes, co_await volume_.read(block));
  if (!has_meta_type(bytes, MetaType::resource_group)) co_return std::nullopt;
  const auto& header = view<ResourceGroup>(bytes);
  if (header.data0 == 0 || header.crc == 0 || header.crc != rgrp_crc(header)) co_return std::nullopt;
  Group group{.addr = block, .length = 0, .data0 = BlockNo(header.data0), .data = header.data};
  group.length = static_cast<std::uint32_t>(volume_.geometry.rgrp_length(header.bitmap_bytes));
  const ResourceGroupIndexEntry entry = index_entry(group);
  if (header.bitmap_bytes != entry.bitmap_bytes || !check_rindex_entry(entry, 0, volume_.geometry, volume_.blocks))
    co_return std::nullopt;
  co_return group;
}

Task<Result<>> GroupFinder::take_entry(const ResourceGroupIndexEntry& entry, std::uint64_t index) {
  if (auto sound = check_rindex_entry(entry, index, volume_.geometry, volume_.blocks); !sound) {
    note(sound.error().describe());
    co_return Result<>{};
  }
  Group group{.addr = BlockNo(entry.addr), .length = entry.length, .data0 = BlockNo(entry.data0), .data = entry.data};
  CO_TRY(std::optional<Group> header, co_await header_at(group.addr));
  // A misdirected write has put another group's header here.
  if (header && header->data0 != group.data0 && !is_in_place(*header)) header.reset();
  if (header && (header->data0 != group.data0 || header->data != group.data || header->length != group.length)) {
    // Damage does not change several fields so that they still agree with each other.
    if (is_in_place(group) && is_in_place(*header))
      doubt_ =
          fmt::format("the rindex and the header of resource group {} belong to different volumes", group.addr.value);
    note(fmt::format("rindex entry {}: {} data blocks from block {} on, but the group's header says {} from block {}",
                     index, group.data, group.data0.value, header->data, header->data0.value));
    group = *header;
  }
  CO_TRY(const BlockBytes block, co_await volume_.read(group.addr));
  const bool old_header = has_meta_type(block, MetaType::resource_group) && view<ResourceGroup>(block).data0 == 0;
  if (!header && !old_header) {
    doubtful_.push_back(group);
  } else if (!add(group)) {
    note(fmt::format("rindex entry {}: resource group {} overlaps with another", index, group.addr.value));
  }
  co_return Result<>{};
}

/// The first rindex on the disk. It is an earlier volume's unless it lists each group that begins before it.
Task<Result<OfflineInode>> GroupFinder::find_nameless_index(const VolumeReader& reader) {
  const BlockNo end = std::min(BlockNo(volume_.blocks), BlockNo(reader.superblock().master_dir.addr) +
                                                            volume_.geometry.blocks_for(kIndexSearchBytes));
  std::vector<ResourceGroupIndexEntry> passed;
  for (BlockNo block = first_; block < end; ++block) {
    CO_TRY(const std::optional<Group> group, co_await header_at(block));
    if (group && is_in_place(*group)) passed.push_back(index_entry(*group));
    CO_TRY(const BlockBytes bytes, co_await volume_.read(block));
    const auto& dinode = view<Dinode>(bytes);
    if (dinode.payload_format != kFormatResourceIndex || (dinode.flags & kDinodeSystem) == 0 || dinode.nlink == 0 ||
        !check_dinode(bytes, block, volume_.geometry))
      continue;
    CO_TRY(OfflineInode inode, co_await reader.read_inode(block));
    CO_TRY(const std::vector<std::byte> contents, co_await reader.read_contents(inode, kLargestIndexBytes));
    const auto is_listed = [&](const ResourceGroupIndexEntry& entry) {
      return !std::ranges::search(contents, std::as_bytes(std::span(&entry, 1))).empty();
    };
    if (std::ranges::all_of(passed, is_listed)) co_return inode;
    break;
  }
  co_return fail(ENOENT);
}

Task<Result<>> GroupFinder::read_index() {
  auto reader = co_await VolumeReader::open(volume_.disk);
  if (!reader) co_return std::unexpected(reader.error());
  auto inode = co_await reader->system_file("rindex");
  if (!inode && inode.error().kind() != ErrorKind::device) {
    lookup_problem_ = "the file rindex: " + inode.error().describe();
    inode = co_await find_nameless_index(*reader);
  }
  if (!inode && inode.error().kind() == ErrorKind::device) co_return std::unexpected(inode.error());
  if (!inode) {
    note(lookup_problem_);
    co_return Result<>{};
  }
  auto contents = co_await reader->read_contents(*inode, kLargestIndexBytes);
  if (!contents && contents.error().kind() == ErrorKind::device) co_return std::unexpected(contents.error());
  if (!contents) {
    note("the file rindex: " + contents.error().describe());
    co_return Result<>{};
  }
  expected_ = contents->size() / sizeof(ResourceGroupIndexEntry);
  if (contents->size() % sizeof(ResourceGroupIndexEntry) != 0)
    note(fmt::format("the file rindex is {} bytes long, which is not a whole number of entries", contents->size()));
  const auto entry_at = [&](std::size_t index) {
    return view<ResourceGroupIndexEntry>(*contents, index * sizeof(ResourceGroupIndexEntry));
  };
  for (std::uint64_t i = 0; i < expected_; ++i) {
    slide_window(i, expected_, [&](std::size_t next) { volume_.expect(BlockNo(entry_at(next).addr)); });
    const ResourceGroupIndexEntry entry = entry_at(i);
    if (i > 0 && !groups_.empty() && entry.addr < groups_.back().addr.value)
      note(fmt::format("rindex entry {}: resource group {} is out of order", i, entry.addr.value()));
    CO_TRY_VOID(co_await take_entry(entry, i));
  }
  co_return Result<>{};
}

Task<Result<>> GroupFinder::collect_references() {
  if (references_) co_return Result<>{};
  CO_TRY(references_, co_await References::collect(volume_));
  co_return Result<>{};
}

/// False if the statfs file counts no more blocks than the known groups have.
Task<Result<bool>> GroupFinder::may_lack_groups() {
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(volume_.disk));
  const auto file = co_await reader.system_file("statfs");
  if (!file && file.error().kind() == ErrorKind::device) co_return std::unexpected(file.error());
  if (!file || !check_statfs_file(file->block(), file->number(), volume_.geometry)) co_return true;
  std::uint64_t known = 0;
  for (const Group& group : groups_)
    known += group.data;
  co_return view<StatfsChange>(file->block(), sizeof(Dinode)).total > known;
}

/// A space between groups hides one where the index is known to be wrong, or where a header stands in front of it.
/// After the last group, a header may also be an earlier volume's, or be left by growing that was cut off before it
/// changed the index. No file references such a group.
Task<Result<bool>> GroupFinder::worth_searching(BlockNo begin, BlockNo end) {
  if (end - begin < kLeastGroupBlocks) co_return false;
  if (!problem_.empty() || !doubtful_.empty()) co_return true;
  CO_TRY(const std::optional<Group> here, co_await header_at(begin));
  const bool has_header = here && here->end() <= end;
  if (has_header && end.value < volume_.blocks) co_return true;
  CO_TRY(const bool lacks, co_await may_lack_groups());
  if (lacks || has_header) {
    CO_TRY_VOID(co_await collect_references());
    if (references_->any(begin, end)) {
      note(fmt::format("rindex: no entry for block {}, which a file references", references_->first(begin, end).value));
      co_return true;
    }
  }
  auto before = std::ranges::find(groups_, begin, &Group::end);
  if (before == groups_.end()) co_return false;
  CO_TRY(const BlockBytes bytes, co_await volume_.read(before->addr));
  const BlockNo next = before->addr + view<ResourceGroup>(bytes).skip;
  if (next < begin || next >= end) co_return false;
  CO_TRY(const std::optional<Group> skipped, co_await header_at(next));
  co_return skipped && skipped->end() <= end;
}

Task<Result<>> GroupFinder::infer_groups(BlockNo begin, BlockNo end, std::uint64_t least_blocks) {
  if (begin + least_blocks > end) co_return Result<>{};
  GroupGap gap{.begin = begin, .end = end};
  if (const auto behind = std::ranges::upper_bound(groups_, begin, {}, &Group::addr); behind != groups_.begin()) {
    const Group before = *(behind - 1);
    CO_TRY(const BlockBytes header, co_await volume_.read(before.addr));
    CO_TRY(const std::optional<Group> intact, co_await header_at(before.addr));
    gap.usual_length = before.length;
    gap.may_be_unused = end.value == volume_.blocks && intact && view<ResourceGroup>(header).skip == 0;
  }
  CO_TRY_VOID(co_await collect_references());
  CO_TRY(const InferredGroups inferred, co_await groups_in_gap(volume_, *references_, gap));
  for (const Group& group : inferred.groups)
    add(group);
  if (inferred.unproven)
    doubt_ = fmt::format("a resource group header would overwrite block {}, which may belong to a file without a name",
                         inferred.unproven.value);
  co_return Result<>{};
}

/// An earlier volume's header survives wherever this volume has written nothing. Its bitmap then disagrees with the
/// files, or has a block in use that holds a header of this volume.
Task<Result<bool>> GroupFinder::is_stale(Group group) {
  CO_TRY_VOID(co_await collect_references());
  CO_TRY(const GroupStates states, co_await read_states(volume_, group));
  if (states.lost) co_return references_->any(group.addr, group.data0);
  // A few blocks may disagree because the bitmap is damaged too.
  std::int64_t agreement = 0;
  for (BlockNo block = group.data0; block < group.end(); ++block) {
    const BlockState state = states.at(block - group.data0);
    if (references_->use(block) != Use::none) {
      agreement += state == state_for(references_->use(block)) ? 1 : -1;
    } else if (state != BlockState::free) {
      CO_TRY(const std::optional<Group> inner, co_await header_at(block));
      if (inner && is_in_place(*inner)) co_return true;
    }
  }
  co_return agreement < 0;
}

Task<Result<>> GroupFinder::fill_gap(BlockNo begin, BlockNo end) {
  CO_TRY(const bool search, co_await worth_searching(begin, end));
  if (!search) co_return Result<>{};
  for (BlockNo block = begin; block < end;) {
    CO_TRY(const std::optional<Group> group, co_await header_at(block));
    bool is_found = group && is_in_place(*group) && group->end() <= end;
    if (is_found) {
      CO_TRY(const bool is_old, co_await is_stale(*group));
      is_found = !is_old;
    }
    if (is_found && add(*group)) {
      note(fmt::format("rindex: no entry for resource group {}", block.value));
      block = group->end();
    } else {
      ++block;
    }
  }
  co_return Result<>{};
}

/// The space before each known group and after the last, even if it is empty.
std::vector<GroupGap> GroupFinder::gaps() const {
  std::vector<GroupGap> found;
  found.reserve(groups_.size() + 1);
  BlockNo begin = first_;
  for (const Group& group : groups_)
    found.push_back({.begin = std::exchange(begin, group.end()), .end = group.addr});
  found.push_back({.begin = begin, .end = BlockNo(volume_.blocks)});
  return found;
}

/// Without a rindex, a group whose header is lost shows only as a gap to which the previous header points (rg_skip).
/// A group that was the last before the volume grew may point nowhere.
/// The first group has no predecessor, but it holds a journal, so a smaller gap is only alignment.
Task<Result<>> GroupFinder::add_headerless_groups() {
  const std::vector<Group> known = groups_;
  const std::uint64_t journal_blocks = volume_.geometry.blocks_for(std::uint64_t{kLeastJournalMebibytes} << 20);
  for (std::size_t i = 0; i < known.size(); ++i) {
    if (i == 0) CO_TRY_VOID(co_await infer_groups(first_, known[i].addr, journal_blocks));
    CO_TRY(const BlockBytes header, co_await volume_.read(known[i].addr));
    const BlockNo next = known[i].addr + view<ResourceGroup>(header).skip;
    const GroupGap gap{.begin = std::max(next, known[i].end()),
                       .end = i + 1 < known.size() ? known[i + 1].addr : BlockNo(volume_.blocks)};
    bool has_group = next >= known[i].end() || i + 1 < known.size();
    if (!has_group) {
      CO_TRY(has_group, co_await may_lack_groups());
    }
    if (has_group) CO_TRY_VOID(co_await infer_groups(gap.begin, gap.end));
  }
  co_return Result<>{};
}

/// Files in a gap prove a group there, whatever the rindex and the headers say.
Task<Result<>> GroupFinder::add_referenced_groups() {
  CO_TRY_VOID(co_await collect_references());
  for (const GroupGap& gap : gaps())
    if (references_->any(gap.begin, gap.end)) CO_TRY_VOID(co_await infer_groups(gap.begin, gap.end));
  co_return Result<>{};
}

Task<Result<>> GroupFinder::verify() {
  CHECK_INVARIANT(references_);
  BlockNo begin = first_;
  for (std::size_t i = 0; i <= groups_.size() && doubt_.empty(); ++i) {
    const BlockNo end = i < groups_.size() ? groups_[i].data0 : BlockNo(volume_.blocks);
    for (BlockNo block = references_->first(begin, end); block < end && doubt_.empty();
         block = references_->first(block + 1, end)) {
      CO_TRY(const BlockBytes bytes, co_await volume_.read(block));
      // The block is what the layout says, so the pointer is wrong.
      const bool is_bitmap =
          i < groups_.size() && block >= groups_[i].addr &&
          has_meta_type(bytes, block == groups_[i].addr ? MetaType::resource_group : MetaType::resource_group_bitmap);
      if (!is_bitmap)
        doubt_ =
            fmt::format("a file references block {}, which no resource group that was found can hold", block.value);
    }
    if (i < groups_.size()) begin = groups_[i].end();
  }
  if (doubt_.empty()) co_return Result<>{};
  co_return fail_corrupt(
      "the resource groups cannot be proven: {}. The repairs were not written. They need the volume's own rindex or "
      "resource group headers, so restore a backup",
      doubt_);
}

Task<Result<>> GroupFinder::run() {
  CO_TRY_VOID(co_await read_index());
  // A consistent rindex is right about a group whose header is lost. Any header inside it is an earlier volume's.
  if (problem_.empty())
    std::erase_if(doubtful_, [this](const Group& group) { return is_in_place(group) && add(group); });
  for (const GroupGap& gap : gaps())
    CO_TRY_VOID(co_await fill_gap(gap.begin, gap.end));
  // A rindex that has only lost its name is no reason to search the gaps, which may hold an earlier volume's groups.
  note(lookup_problem_);
  if (expected_ == 0) CO_TRY_VOID(co_await add_headerless_groups());
  // Entries whose header is lost are believed where no header speaks against them.
  for (const Group& group : doubtful_) {
    if (!add(group)) note(fmt::format("rindex: resource group {} overlaps with another", group.addr.value));
  }
  // What is left of the index is too little, and so are the headers.
  // A guess may split a group, so each gap counts as one.
  std::uint64_t counted = groups_.size();
  for (const GroupGap& gap : gaps()) {
    if (counted >= expected_ || gap.begin + kLeastGroupBlocks > gap.end) continue;
    CO_TRY_VOID(co_await infer_groups(gap.begin, gap.end));
    ++counted;
  }
  if (groups_.empty()) co_return fail_corrupt("{}: no resource group can be found", volume_.disk.name());
  if (!problem_.empty()) CO_TRY_VOID(co_await add_referenced_groups());
  co_return Result<>{};
}

}  // namespace

ResourceGroupIndexEntry index_entry(const Group& group) {
  ResourceGroupIndexEntry entry = ondisk::index_entry(group.addr, {.length = group.length, .data = group.data});
  entry.data0 = group.data0.value;
  return entry;
}

Task<Result<std::optional<std::vector<ResourceGroupIndexEntry>>>> load_groups(Volume& volume, GroupPurpose purpose) {
  GroupFinder finder(volume);
  CO_TRY_VOID(co_await finder.run());
  std::optional<std::vector<ResourceGroupIndexEntry>> index;
  if (!finder.problem().empty()) {
    if (purpose == GroupPurpose::repair) CO_TRY_VOID(co_await finder.verify());
    if (!volume.found(Kind::resource_index, BlockNo(0), finder.problem(),
                      fmt::format("write an index of {} resource groups", finder.groups().size())))
      co_return fail(ECANCELED, "without the resource groups nothing more can be checked");
    index.emplace();
    for (const Group& group : finder.groups())
      index->push_back(index_entry(group));
  }
  volume.map = BlockMap(std::move(finder.groups()));
  co_return index;
}

}  // namespace corral::fsck
