#include "fs/fsck/inode_walk.h"

#include <algorithm>

#include <sys/stat.h>

#include "base/ondisk/validate.h"

namespace corral::fsck {

using namespace ondisk;
using Verdict = Ruling::Verdict;

namespace {

MetaType type_of(PointerKind kind) {
  switch (kind) {
    case PointerKind::indirect:
    case PointerKind::ea_indirect:
      return MetaType::indirect;
    case PointerKind::table:
      return MetaType::journaled_data;
    case PointerKind::leaf:
      return MetaType::leaf;
    case PointerKind::ea_block:
      return MetaType::ea_block;
    case PointerKind::ea_data:
      return MetaType::ea_data;
    case PointerKind::data:
      break;
  }
  return MetaType::none;
}

constexpr std::size_t kHeaderFields = 3;

}  // namespace

bool InodeWalk::is_directory() const {
  return S_ISDIR(dinode().mode);
}

void InodeWalk::fault(std::string text) {
  if (!directory_fault_) directory_fault_ = std::move(text);
}

Task<Result<>> InodeWalk::run() {
  const std::uint32_t height = dinode().height;
  if (height > 0) {
    const Holder holder{inode_, dinode_, sizeof(Dinode), false};
    CO_TRY(const Walked walked, co_await walk_pointers(holder, height));
    dinode_changed_ |= walked == Walked::changed;
  }
  if (is_directory()) {
    if ((dinode().flags & kDinodeHashedDirectory) != 0) {
      CO_TRY_VOID(co_await walk_leaves());
    } else {
      const bool sound = see_dirents(dinode_, inode_, nullptr);
      if (sound) dinode_changed_ |= policy_.see_dirent_block(inode_, dinode_, true);
    }
  }
  if (dinode().eattr != 0) CO_TRY_VOID(co_await walk_attributes());
  co_return Result<>{};
}

/// Reads what the pointer leads to; where the policy gives a copy, makes it.
Task<Result<BlockBytes>> InodeWalk::content(const Pointer& pointer, const Ruling& ruling) {
  CO_TRY(BlockBytes bytes, co_await volume_.read(pointer.block));
  if (ruling.verdict == Verdict::copy) volume_.write(ruling.place, bytes);
  co_return bytes;
}

/// An indirect block or a directory's table of which only the header was hit.
Task<Result<bool>> InodeWalk::mend_header(BlockBytes& bytes, BlockNo block, PointerKind kind) {
  if (kind != PointerKind::indirect && kind != PointerKind::table) co_return false;
  if (!policy_.repairs()) co_return false;
  CO_TRY(const bool allocated, co_await volume_.is_used(block));
  if (!allocated) co_return false;
  const auto& header = view<MetaHeader>(bytes);
  const auto wanted = static_cast<std::uint32_t>(type_of(kind));
  // One of three fields may be wrong: more is no damaged header but another block.
  const std::size_t right = (header.magic == kMagic ? 1u : 0u) + (header.type == wanted ? 1u : 0u) +
                            (header.format == format_of(type_of(kind)) ? 1u : 0u);
  if (right + 1 < kHeaderFields) co_return false;
  std::size_t used = 0;
  for (const be64& pointer : pointers(std::span<const std::byte>(bytes), sizeof(MetaHeader))) {
    if (pointer == 0) continue;
    if (!volume_.contains(BlockNo(pointer))) co_return false;
    ++used;
  }
  if (used == 0) co_return false;
  if (!volume_.found(Kind::block_pointer, block,
                     fmt::format("inode {}: the header of its block {} is damaged (magic {:#010x}, type {})",
                                 inode_.value, block.value, header.magic.value(), header.type.value()),
                     "restore the header"))
    co_return false;
  view<MetaHeader>(bytes).set(type_of(kind));
  volume_.write(block, bytes);
  co_return true;
}

/// False: what lies there is not what the pointer needs.
Task<Result<bool>> InodeWalk::follow(Pointer pointer, Ruling ruling, std::uint32_t height) {
  if (pointer.kind == PointerKind::data) {
    if (ruling.verdict == Verdict::copy) CO_TRY_VOID(co_await volume_.copy_data(pointer.block, ruling.place));
    ++blocks_;
    ++data_seen_;
    co_return true;
  }
  CO_TRY(BlockBytes bytes, co_await content(pointer, ruling));
  if (!has_meta_type(bytes, type_of(pointer.kind))) {
    CO_TRY(const bool mended, co_await mend_header(bytes, pointer.block, pointer.kind));
    if (!mended) {
      policy_.refuse(pointer, ruling);
      co_return false;
    }
  }
  ++blocks_;
  if (is_directory() && ruling.fresh) directory_blocks_.push_back(pointer.block);
  if (pointer.kind == PointerKind::table) {
    table_.insert(table_.end(), bytes.begin() + sizeof(MetaHeader), bytes.end());
    co_return true;
  }
  if (ruling.verdict == Verdict::stop) {
    stopped_ = true;
    ++data_seen_;
    co_return true;
  }
  const bool copied = ruling.verdict == Verdict::copy;
  const BlockNo place = copied ? ruling.place : pointer.block;
  const Holder holder{place, bytes, sizeof(MetaHeader), copied, pointer.first};
  const std::uint64_t data_before = data_seen_;
  const std::size_t empty_before = empty_.size();
  CO_TRY(const Walked walked, co_await walk_pointers(holder, height - 1));
  if (walked == Walked::changed) volume_.write(place, bytes);
  if (walked != Walked::useless) {
    // Nothing is lost with such a block, so it covers no range.
    if (data_seen_ == data_before)
      empty_.emplace_back(Pointer{pointer.block, pointer.kind, pointer.below_copy}, ruling);
    co_return true;
  }
  empty_.emplace_back(pointer, ruling);
  for (; empty_.size() > empty_before; empty_.pop_back(), --blocks_)
    policy_.abandon(empty_.back().first, empty_.back().second);
  co_return false;
}

Task<Result<InodeWalk::Walked>> InodeWalk::walk_pointers(Holder holder, std::uint32_t height) {
  const bool directory = is_directory();
  const PointerKind last = directory ? PointerKind::table : PointerKind::data;
  const PointerKind kind = height == 1 ? last : PointerKind::indirect;
  auto all = pointers(holder.bytes, holder.header_bytes);
  std::uint64_t span = 1;
  for (std::uint32_t level = 1; level < height; ++level)
    span *= volume_.geometry.indirect_pointers();
  std::vector<std::size_t> dropped;
  const std::uint64_t data_before = data_seen_;
  Walked walked = Walked::unchanged;
  for (std::size_t i = 0; i < all.size(); ++i) {
    if (kind != PointerKind::data)
      slide_window(i, all.size(), [&](std::size_t next) { volume_.expect(BlockNo(all[next])); });
    if (all[i] == 0) continue;
    const Pointer pointer{BlockNo(all[i]), kind, holder.below_copy, holder.first + i * span, span};
    const Ruling ruling = policy_.rule(pointer);
    if (ruling.verdict == Verdict::skip) {
      stopped_ = true;
      ++data_seen_;
      continue;
    }
    bool good = ruling.verdict != Verdict::drop;
    if (good) {
      CO_TRY(good, co_await follow(pointer, ruling, height));
    }
    if (!good) {
      dropped.push_back(i);
    } else if (ruling.verdict == Verdict::copy) {
      all[i] = ruling.place.value;
      walked = Walked::changed;
    }
  }
  if (dropped.empty()) co_return walked;
  bad_pointers_ += dropped.size();
  if (directory) {
    // A table with a hole in it is of no use: the directory is laid out anew from its leaves.
    fault(fmt::format("pointer {} of its block {} points to block {}, which is not part of its hash table", dropped[0],
                      holder.block.value, all[dropped[0]].value()));
    co_return walked;
  }
  if (!policy_.repairs()) co_return walked;
  if (holder.block != inode_ && kind == PointerKind::indirect && data_seen_ == data_before) co_return Walked::useless;
  co_return clear_pointers(holder, dropped, span) ? Walked::changed : walked;
}

/// Each pointer covers `span` file blocks. False: declined.
bool InodeWalk::clear_pointers(Holder holder, std::span<const std::size_t> dropped, std::uint64_t span) {
  auto all = pointers(holder.bytes, holder.header_bytes);
  const std::uint64_t size = dinode().size;
  const auto offset_of = [&](std::size_t index) {
    const std::uint64_t block = holder.first + index * span;
    return block < volume_.geometry.blocks_for(size) ? block << volume_.geometry.block_shift() : size;
  };
  const std::uint64_t begin = offset_of(dropped.front());
  const bool accepted = volume_.found(
      Kind::block_pointer, holder.block,
      fmt::format("inode {}: {} of the pointers in block {} point{} to no valid block (pointer {}: block {})",
                  inode_.value, dropped.size(), holder.block.value, dropped.size() == 1 ? "s" : "", dropped[0],
                  all[dropped[0]].value()),
      begin == size ? "clear them; what they held was past EOF"
                    : fmt::format("clear them; what they held in bytes {} to {} is lost, and reads as zeros", begin,
                                  offset_of(dropped.back() + 1) - 1));
  if (!accepted) return false;
  for (std::size_t i : dropped)
    all[i] = 0;
  return true;
}

}  // namespace corral::fsck
