#include "fs/fsck/name_balance.h"

#include <algorithm>
#include <functional>

#include <dirent.h>
#include <sys/stat.h>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "base/ondisk/validate.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// Spreads every bit over all others, and is one to one.
constexpr std::uint64_t mix(std::uint64_t value) {
  value = (value ^ value >> 32) * 0xd6e8feb86659fd93;
  value = (value ^ value >> 29) * 0xa0761d6478bd642f;
  return value ^ value >> 32;
}

/// What a name says of its inode, and the inode of itself.
constexpr std::uint64_t weight_of(std::uint64_t address, std::uint64_t formal_ino, unsigned type, bool system) {
  return mix(mix(mix(address + 1) + formal_ino) + std::uint64_t{type} * 2 + (system ? 1 : 0));
}

constexpr std::uint64_t weight_of(BlockNo directory, BlockNo parent) {
  return mix(mix(directory.value + 1) + parent.value);
}

}  // namespace

void NameBalance::add_inode(BlockNo inode, const Dinode& dinode) {
  const bool system = (dinode.flags & kDinodeSystem) != 0;
  names_ += dinode.nlink * weight_of(inode.value, dinode.num.formal_ino, IFTODT(dinode.mode.value()), system);
  const bool one_name = system && !S_ISDIR(dinode.mode);
  if (dinode.nlink == 0 || (one_name && dinode.nlink != 1)) upset();
}

void NameBalance::add_directory(BlockNo directory, BlockNo dot_dot) {
  parents_ += weight_of(directory, dot_dot);
}

void NameBalance::add_name(BlockNo directory, bool system, const Dirent& dirent) {
  names_ -= weight_of(dirent.inum.addr, dirent.inum.formal_ino, dirent.type, system);
  const std::string_view name = name_of(dirent);
  if (dirent.type == DT_DIR && name != "." && name != "..") parents_ -= weight_of(BlockNo(dirent.inum.addr), directory);
}

void DirectoryNames::see_name(const Dirent& dirent) {
  const std::string_view name = name_of(dirent);
  const bool dots = name == "." || name == "..";
  if (!dots && !is_valid_name(name)) balance_.upset();
  if (name == "." && dirent.inum.addr != directory_.value) balance_.upset();
  if (dirent.hash != name_hash(name)) balance_.upset();
  balance_.add_name(directory_, system_, dirent);
  hashes_.push_back(std::hash<std::string_view>{}(name));
  ++entries_of_block_;
}

void DirectoryNames::see_block(std::span<const std::byte> block, bool starts_names) {
  if (has_meta_type(block, MetaType::leaf) && view<Leaf>(block).entries != entries_of_block_) balance_.upset();
  // Those of the block stand at the end.
  if (starts_names) hashes_.erase(hashes_.begin(), hashes_.end() - entries_of_block_);
  std::vector<std::size_t> sorted = hashes_;
  std::ranges::sort(sorted);
  // Two names with one hash are one, but for one in 2^64.
  if (std::ranges::adjacent_find(sorted) != sorted.end()) balance_.upset();
  entries_ += entries_of_block_;
  entries_of_block_ = 0;
}

void DirectoryNames::compare_count(std::uint32_t entries) {
  if (entries != entries_) balance_.upset();
}

}  // namespace corral::fsck
