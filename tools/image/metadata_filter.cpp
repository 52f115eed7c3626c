#include "tools/image/metadata_filter.h"

#include <algorithm>
#include <functional>
#include <vector>

#include <sys/stat.h>

#include "base/ondisk/crc.h"
#include "base/ondisk/ea_walker.h"
#include "base/ondisk/seal.h"
#include "fs/fsck/dinode_mend.h"

namespace corral::image {

using namespace ondisk;

namespace {

/// Types of which a block may be that was found through a pointer.
bool is_type(std::uint32_t type) {
  return type >= static_cast<std::uint32_t>(MetaType::superblock) &&
         type <= static_cast<std::uint32_t>(MetaType::quota_change);
}

void fill(std::span<std::byte> bytes, char with) {
  std::ranges::fill(bytes, static_cast<std::byte>(with));
}

/// A dinode, even where a field of its header is damaged: what stands behind it is a user's all the same.
bool is_dinode(std::span<const std::byte> block, BlockNo number) {
  const auto& dinode = view<Dinode>(block);
  return dinode.header.meta_type() == MetaType::dinode || dinode.header.format == format_of(MetaType::dinode) ||
         dinode.num.addr == number.value;
}

/// A directory, even where its mode is damaged: its "." leads to itself.
bool holds_names(std::span<const std::byte> block) {
  const auto& dinode = view<Dinode>(block);
  const bool dot = fsck::has_dot_entry(block, BlockNo(dinode.num.addr));
  return S_ISDIR(dinode.mode) || (dinode.flags & kDinodeHashedDirectory) != 0 || dot;
}

/// What the filter overwrites in a block.
enum class Filtered : std::uint8_t { nothing, contents, link_target, attributes, attribute_value };

Filtered filtered_part(std::span<const std::byte> block, BlockNo number, bool system, FilterOptions options) {
  const auto& dinode = view<Dinode>(block);
  if (is_dinode(block, number)) {
    if (dinode.height != 0 || system || (dinode.flags & kDinodeSystem) != 0) return Filtered::nothing;
    if (S_ISLNK(dinode.mode)) return options.blank ? Filtered::link_target : Filtered::nothing;
    return holds_names(block) || options.keep_contents ? Filtered::nothing : Filtered::contents;
  }
  if (options.blank && dinode.header.meta_type() == MetaType::ea_block) return Filtered::attributes;
  if (options.blank && dinode.header.meta_type() == MetaType::ea_data) return Filtered::attribute_value;
  return Filtered::nothing;
}

void blank_attributes(std::span<std::byte> block) {
  EaWalker walker(block, BlockNo(0), kFilesystemFormatMax);
  for (;;) {
    const auto record = walker.next();
    if (!record || !*record) return;
    const std::span<const std::byte> value = (*record)->value;
    if (!value.empty()) fill(block.subspan(static_cast<std::size_t>(value.data() - block.data()), value.size()), 0);
  }
}

}  // namespace

void filter_metadata(std::span<std::byte> block, BlockNo number, bool system, FilterOptions options) {
  const std::uint32_t syndrome = seal_syndrome(block);
  const auto contents = block.subspan(sizeof(Dinode));
  switch (filtered_part(block, number, system, options)) {
    case Filtered::nothing:
      return;
    case Filtered::contents:
      fill(contents, 0);
      break;
    case Filtered::link_target:
      fill(contents.first(std::min<std::uint64_t>(view<Dinode>(block).size, contents.size())), 'x');
      break;
    case Filtered::attributes:
      blank_attributes(block);
      break;
    case Filtered::attribute_value:
      fill(block.subspan(sizeof(MetaHeader)), 0);
      break;
  }
  set_seal_syndrome(block, syndrome);
}

bool renew_filtered_seal(std::span<std::byte> block, BlockNo number, FilterOptions options) {
  if (view<MetaHeader>(block).magic != kMagic || seal_of(block, number) != Seal::broken ||
      filtered_part(block, number, false, options) == Filtered::nothing)
    return false;
  set_seal_syndrome(block, 0);
  return true;
}

bool looks_like_metadata(std::span<const std::byte> block) {
  const auto& header = view<MetaHeader>(block);
  if (header.magic == kMagic) return true;
  return is_type(header.type) && header.format == format_of(header.meta_type());
}

void replace_secret(std::span<std::byte> block, const cluster::Secret& replacement) {
  constexpr std::uint32_t kRecordMagic = 0x434F5241;
  constexpr std::uint32_t kHeaderType = 1;
  constexpr std::size_t kCrcOffset = 12;
  constexpr std::size_t kSecretOffset = 40;
  const auto wanted = std::as_bytes(std::span(replacement));
  for (std::size_t at = 0; at + kBasicBlockBytes <= block.size(); at += kBasicBlockBytes) {
    if (view<be32>(block, at) != kRecordMagic || view<be32>(block, at + 4) != kHeaderType) continue;
    const auto secret = block.subspan(at + kSecretOffset, sizeof(cluster::Secret));
    // The record may go on in blocks that are not at hand. But a CRC is linear: what flipping some bits does to it
    // does not depend on the others.
    std::vector<std::byte> record(cluster::kRecordBytes);
    const std::uint32_t without = crc32c(record);
    std::ranges::transform(secret, wanted, record.begin() + kSecretOffset, std::bit_xor());
    const std::uint32_t syndrome = seal_syndrome(block);
    auto& crc = view<be32>(block, at + kCrcOffset);
    crc = crc.value() ^ crc32c(record) ^ without;
    std::ranges::copy(wanted, secret.begin());
    // A small file may hold a copy of the header.
    if (looks_like_metadata(block)) set_seal_syndrome(block, syndrome);
  }
}

}  // namespace corral::image
