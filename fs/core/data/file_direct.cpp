#include "fs/core/data/file_direct.h"

#include <algorithm>

#include <boost/container/small_vector.hpp>

#include "fs/core/data/file_hole.h"

namespace corral {

namespace {
/// The extents of a transfer on the device.
using Pieces = boost::container::small_vector<Transfer, 2>;

bool is_claimed(const Inode& inode, const Inode::Claim& wanted) {
  return std::ranges::any_of(inode.claims, [&wanted](const Inode::Claim& other) {
    return (other.writes || wanted.writes) && other.begin < wanted.end && wanted.begin < other.end;
  });
}

/// True for whole sectors below EOF that have no dirty data in memory.
bool is_on_device(const FileParts& parts, const LockedInode& inode, const Transfer& transfer) {
  const std::uint64_t offset = transfer.offset_bytes;
  const std::size_t length = transfer.memory.size();
  if (inode.is_stuffed() || inode.is_journaled_data() || length == 0) return false;
  if (offset > inode.size_bytes() || length > inode.size_bytes() - offset) return false;
  const auto address = reinterpret_cast<std::uintptr_t>(transfer.memory.data());
  if ((offset | length | address) % parts.volume.device.geometry().sector_bytes != 0) return false;
  const DirtyData* dirty = inode.inode().dirty.get();
  if (dirty == nullptr) return true;
  const FileRange blocks = parts.blocks_of(offset, length);
  const DirtyData::Piece piece = dirty->piece(FileBlock(blocks.first), blocks.end - blocks.first);
  return piece.bytes == nullptr && piece.blocks == blocks.end - blocks.first;
}

/// Returns nothing if the device alone cannot serve the transfer.
Task<Result<Pieces>> find_pieces(FileParts& parts, const LockedInode& inode, Transfer rest) {
  Pieces pieces;
  if (!is_on_device(parts, inode, rest)) co_return pieces;
  while (!rest.memory.empty()) {
    const FileRange blocks = parts.blocks_of(rest.offset_bytes, rest.memory.size());
    CO_TRY(const MappedRun run, co_await parts.tree.map(inode, FileBlock(blocks.first), blocks.end - blocks.first));
    if (run.is_hole()) co_return Pieces();
    const std::uint64_t skipped = parts.offset_in_block(rest.offset_bytes);
    const std::size_t length = std::min<std::uint64_t>(rest.memory.size(), parts.bytes_of(run.length) - skipped);
    pieces.push_back({parts.bytes_of(run.start.value) + skipped, rest.memory.first(length), rest.writes});
    rest.offset_bytes += length;
    rest.memory = rest.memory.subspan(length);
  }
  if (pieces.size() == 1) pieces.front().completion_hook = rest.completion_hook;
  co_return pieces;
}

/// The write will come again with the glock in EX, where its reads would delay all other writes. Here they overlap. An
/// error is left to that second attempt.
Task<void> prepare_to_fill(FileParts& parts, const LockedInode& inode, const Transfer& transfer) {
  if (!is_on_device(parts, inode, transfer)) co_return;
  const auto hole =
      co_await describe_hole(parts, inode, parts.blocks_of(transfer.offset_bytes, transfer.memory.size()));
  if (hole && *hole) parts.allocator.expect_to_fill(**hole);
}

Task<void> carry_one(Device& device, Transfer piece, Result<>& result) {
  if (Result<> carried = co_await device.carry(piece); !carried) result = std::move(carried);
}

Task<Result<>> carry_all(Volume& volume, const Pieces& pieces) {
  if (pieces.size() == 1) co_return co_await volume.device.carry(pieces.front());
  Result<> result;
  Scope scope(volume.executor);
  for (const Transfer& piece : pieces)
    scope.spawn(carry_one(volume.device, piece, result));
  co_await scope.join();
  co_return result;
}
}  // namespace

Task<Result<std::optional<std::size_t>>> transfer_directly(FileParts& parts, const LockedInode& inode,
                                                           Transfer transfer) {
  Inode::Claim claim{{}, transfer.offset_bytes, transfer.offset_bytes + transfer.memory.size(), transfer.writes};
  if (is_claimed(inode.inode(), claim)) co_return std::nullopt;
  inode.inode().claims.push_back(claim);
  CO_TRY(const Pieces pieces, co_await find_pieces(parts, inode, transfer));
  if (pieces.empty() && transfer.writes) {
    co_await prepare_to_fill(parts, inode, transfer);
    co_return std::nullopt;
  }
  if (pieces.empty()) co_return co_await read_file(parts, inode, transfer.offset_bytes, transfer.memory);
  if (transfer.writes) {
    CO_TRY_VOID(parts.volume.check_writable());
    CO_TRY(Transaction transaction, co_await parts.volume.journal->begin({.blocks = 1, .revokes = 0}));
    touch(parts.volume, inode.modify_times(transaction));
    inode.note_work();
  }
  CO_TRY_VOID(co_await carry_all(parts.volume, pieces));
  co_return transfer.memory.size();
}

}  // namespace corral
