#include "fs/fsck/seal_pass.h"

#include <algorithm>

#include "base/ondisk/type_names.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr int kMostFlipRounds = 4;

BlockNo owner_in(const FlipTrial& trial, BlockNo block) {
  const auto found = trial.broken.find(block);
  return found != trial.broken.end() ? found->second.owner : block;
}

/// An older fsck that drops an ACL narrows the mode, perhaps by one bit, and no structure shows the wider mode as
/// wrong.
void keep_modes_of_lost_attributes(FlipTrial& trial) {
  for (const auto& [block, broken] : trial.broken)
    if (broken.type == MetaType::ea_block) trial.flips.erase(broken.owner);
}

Task<Result<Flips>> confirm_flips(Epoch epoch, const TryFlips& try_flips) {
  CO_TRY(FlipTrial trial, co_await try_flips([epoch](BlockNo, const Flip& flip) { return flip.epoch == epoch; }));
  keep_modes_of_lost_attributes(trial);
  if (trial.faults.empty() || trial.flips.empty()) co_return std::move(trial.flips);
  CO_TRY(const FlipTrial as_found, co_await try_flips([](BlockNo, const Flip&) { return false; }));
  for (int round = 0;; ++round) {
    std::set<BlockNo> blamed;
    for (const auto& fault : trial.faults)
      if (!as_found.faults.contains(fault)) blamed.insert(fault.second);
    if (blamed.empty()) co_return std::move(trial.flips);
    Flips rest = trial.flips;
    const std::size_t dropped = std::erase_if(rest, [&](const auto& flip) {
      return blamed.contains(flip.first) || blamed.contains(owner_in(as_found, flip.first));
    });
    // Any flip may have caused a fault that names none of them.
    if (dropped == 0 || rest.empty() || round == kMostFlipRounds) co_return Flips();
    CO_TRY(trial, co_await try_flips([&rest](BlockNo block, const Flip&) { return rest.contains(block); }));
  }
}

std::string describe_broken(BlockNo block, const BrokenSeal& broken) {
  const std::string what = fmt::format("block {} ({})", block.value, describe_type(broken.type));
  if (broken.type == MetaType::resource_group || broken.type == MetaType::resource_group_bitmap)
    return fmt::format("resource group {}: {}", broken.owner.value, what);
  return fmt::format("inode {}: {}", broken.owner.value, what);
}

}  // namespace

Task<Result<>> restore_flips(WorkingCopy& disk, Findings& findings, Geometry geometry, Epoch epoch,
                             TryFlips try_flips) {
  CO_TRY(const Flips flips, co_await confirm_flips(epoch, try_flips));
  BlockBytes bytes(geometry.block_size());
  for (const auto& [block, flip] : flips) {
    CO_TRY_VOID(co_await disk.fetch(geometry.offset_bytes(block), bytes));
    flip_bit(bytes, flip.bit);
    CHECK_INVARIANT(seal_of(bytes, block) == Seal::intact);
    if (findings.add({Kind::checksum, block,
                      fmt::format("block {} ({}): bit {} of byte {} has flipped", block.value,
                                  describe_type(view<MetaHeader>(bytes).meta_type()), flip.bit % 8, flip.bit / 8),
                      "flip it back, which restores the block exactly"}))
      disk.put(geometry.offset_bytes(block), bytes);
  }
  co_return Result<>{};
}

Task<Result<>> check_seals(Volume& volume) {
  for (const auto& [block, broken] : volume.broken_seals) {
    CO_TRY(BlockBytes bytes, co_await volume.read_data(block));
    if (!volume.is_metadata(block, bytes) || seal_of(bytes, block) != Seal::broken || !has_epoch(bytes, volume.epoch))
      continue;
    if (!volume.found(Kind::checksum, block,
                      describe_broken(block, broken) +
                          " fails its checksum, so its contents could not be verified; it is damaged, or fsck.gfs2 or "
                          "an older fsck.corral has changed it",
                      "give it a new checksum; what damage has changed in it stays lost"))
      continue;
    seal(bytes, block, volume.epoch);
    volume.write_data(block, bytes);
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
