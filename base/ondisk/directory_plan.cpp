#include "base/ondisk/directory_plan.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/ondisk/checksum.h"

namespace corral::ondisk {

namespace {

constexpr std::uint32_t kHashBits = 32;

/// How many leading entries fit into that many bytes.
std::size_t count_fitting(std::span<const NameEntry> entries, std::size_t room) {
  std::size_t bytes = 0;
  for (std::size_t i = 0; i < entries.size(); ++i) {
    bytes += dirent_bytes(entries[i].name.size());
    if (bytes > room) return i;
  }
  return entries.size();
}

/// `room` must be zeroed. The last dirent extends to its end, and an empty block gets a sentinel dirent.
void write_dirents(std::span<const NameEntry> entries, std::span<std::byte> room) {
  if (entries.empty()) view<Dirent>(room).record_length = static_cast<std::uint16_t>(room.size());
  for (const NameEntry& entry : entries) {
    const std::size_t length = &entry == &entries.back() ? room.size() : dirent_bytes(entry.name.size());
    auto& dirent = view<Dirent>(room);
    dirent.inum = entry.inode;
    dirent.hash = name_hash(entry.name);
    dirent.record_length = static_cast<std::uint16_t>(length);
    dirent.name_length = static_cast<std::uint16_t>(entry.name.size());
    dirent.type = entry.type;
    std::memcpy(dirent.name(), entry.name.data(), entry.name.size());
    room = room.subspan(length);
  }
}

}  // namespace

DirectoryPlan::DirectoryPlan(const Geometry& geometry, std::vector<NameEntry> entries)
    : geometry_(geometry), entries_(std::move(entries)) {
  if (count_fitting(entries_, geometry_.stuffed_bytes()) == entries_.size()) return;
  depth_ = geometry_.first_hash_depth();
  split(entries_, 0);
}

/// Divides the entries by the next bit of their hashes, until each part fits into a leaf or the table cannot grow.
void DirectoryPlan::split(std::span<NameEntry> entries, std::uint32_t depth) {
  if (depth == kDirMaxDepth || count_fitting(entries, geometry_.leaf_bytes()) == entries.size())
    return add_chain(entries, depth);
  const auto upper = std::partition(entries.begin(), entries.end(), [depth](const NameEntry& entry) {
    return (name_hash(entry.name) >> (kHashBits - 1 - depth) & 1) == 0;
  });
  split({entries.begin(), upper}, depth + 1);
  split({upper, entries.end()}, depth + 1);
}

/// Adds one leaf, and as many chained leaves as the entries need.
void DirectoryPlan::add_chain(std::span<const NameEntry> entries, std::uint32_t depth) {
  depth_ = std::max(depth_, depth);
  bool chained = false;
  do {
    const std::size_t count = count_fitting(entries, geometry_.leaf_bytes());
    leaves_.push_back({depth, chained, static_cast<std::size_t>(entries.data() - entries_.data()), count});
    entries = entries.subspan(count);
    chained = true;
  } while (!entries.empty());
}

std::uint64_t DirectoryPlan::table_blocks() const {
  return table_bytes() <= geometry_.stuffed_bytes() ? 0 : geometry_.directory_data_blocks(table_bytes());
}

void DirectoryPlan::fill_dinode(std::span<std::byte> block, std::span<const BlockNo> leaf_addresses) const {
  const std::span<std::byte> contents = block.subspan(sizeof(Dinode));
  std::ranges::fill(contents, std::byte{0});
  auto& dinode = view<Dinode>(block);
  dinode.height = 0;
  dinode.depth = static_cast<std::uint16_t>(depth_);
  dinode.entries = static_cast<std::uint32_t>(entries_.size());
  if (leaves_.empty()) {
    dinode.flags = dinode.flags & ~kDinodeHashedDirectory;
    dinode.size = geometry_.stuffed_bytes();
    dinode.payload_format = kFormatDirent;
    write_dirents(entries_, contents);
  } else {
    dinode.flags = dinode.flags | kDinodeHashedDirectory;
    dinode.size = table_bytes();
    dinode.payload_format = 0;
    if (table_blocks() == 0) std::ranges::copy(make_table(leaf_addresses), contents.begin());
  }
}

std::vector<std::byte> DirectoryPlan::make_leaf(std::size_t index, std::span<const BlockNo> leaf_addresses,
                                                BlockNo directory, WallTime changed) const {
  const PlannedLeaf& planned = leaves_[index];
  std::vector<std::byte> block(geometry_.block_size());
  auto& leaf = view<Leaf>(block);
  leaf.header.set(MetaType::leaf);
  leaf.depth = static_cast<std::uint16_t>(planned.depth);
  leaf.entries = static_cast<std::uint16_t>(planned.count);
  leaf.dirent_format = kFormatDirent;
  if (index + 1 < leaves_.size() && leaves_[index + 1].chained) leaf.next = leaf_addresses[index + 1].value;
  leaf.inode = directory.value;
  leaf.distance = 1;
  leaf.seconds = static_cast<std::uint64_t>(changed.seconds);
  leaf.nanoseconds = changed.nanoseconds;
  write_dirents(std::span(entries_).subspan(planned.first, planned.count), std::span(block).subspan(sizeof(Leaf)));
  return block;
}

std::vector<std::byte> DirectoryPlan::make_table(std::span<const BlockNo> leaf_addresses) const {
  CHECK_INVARIANT(leaf_addresses.size() == leaves_.size());
  std::vector<std::byte> table(table_bytes());
  const auto slots = pointers(std::span<std::byte>(table), 0);
  std::size_t slot = 0;
  for (std::size_t i = 0; i < leaves_.size(); ++i) {
    if (leaves_[i].chained) continue;
    for (std::uint32_t n = 0; n < 1u << (depth_ - leaves_[i].depth); ++n)
      slots[slot++] = leaf_addresses[i].value;
  }
  CHECK_INVARIANT(slot == slots.size());
  return table;
}

std::vector<std::vector<std::byte>> DirectoryPlan::make_table_blocks(std::span<const BlockNo> leaf_addresses) const {
  std::vector<std::vector<std::byte>> blocks;
  if (table_blocks() == 0) return blocks;
  const std::vector<std::byte> table = make_table(leaf_addresses);
  const std::size_t payload = geometry_.directory_data_bytes();
  for (std::size_t at = 0; at < table.size(); at += payload) {
    std::vector<std::byte>& block = blocks.emplace_back(geometry_.block_size());
    view<MetaHeader>(block).set(MetaType::journaled_data);
    std::memcpy(block.data() + sizeof(MetaHeader), table.data() + at, std::min(payload, table.size() - at));
  }
  return blocks;
}

}  // namespace corral::ondisk
