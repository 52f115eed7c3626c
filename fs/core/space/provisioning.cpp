/// Allocation while the thin pool may be full (base/disk/thin_pool.h).
///
/// A transaction cannot be rolled back. After a refused write, the allocator therefore writes zeros to new blocks
/// before it hands them out. Either the pool then has space for them, or the caller gets ENOSPC before it has changed
/// anything. With -o provision it always does so.
#include <algorithm>

#include "base/disk/thin_pool.h"
#include "fs/core/space/allocator_impl.h"

namespace corral {

namespace {
/// Provisioning doubles the writes, so it ends when the pool has accepted this much since its last refusal.
constexpr std::uint64_t kProbationBytes = 256u << 20;
constexpr std::size_t kProvisionStepBytes = 1u << 20;
constexpr std::uint64_t kBytesAheadOfDinodes = 4u << 20;
}  // namespace

BlockRun Allotment::State::next_provisioned(std::uint32_t wanted) {
  CHECK_INVARIANT(wanted != 0);
  BlockRun& rest = provisioned.front();
  const BlockRun run{rest.first, std::min(wanted, rest.length)};
  rest = {run.end(), rest.length - run.length};
  if (rest.length == 0) provisioned.erase(provisioned.begin());
  use->unhold(run);
  use->reserve(run.length);
  return run;
}

BlockRun Allotment::State::choose_to_provision(std::uint32_t wanted, std::uint32_t most) {
  if (placed && wanted > placed->hole.data_blocks) {
    wanted -= placed->hole.data_blocks;  // the indirect blocks come first
  } else if (placed) {
    // What was provisioned is held, so the first free blocks at the place are those of the next hole.
    const BlockRun free = use->bitmap().next_free_run(placed->index);
    if (free.length != 0 && free.first < placed->index + placed->hole.span)
      return {free.first, use->bitmap().run_length(free.first, std::min(wanted, most), nullptr, true)};
  }
  wanted = std::min(wanted, most);
  const BlockRun run = choose(wanted, request.window, false);
  return run.length != 0 ? run : choose(wanted, request.window, true);
}

/// A committed dinode is not written in place for a commit interval. A bulk writer could fill the pool meanwhile, and
/// other nodes would then block on files that were synced before it began.
void Allocator::Impl::put_dinodes_first(const AllotmentRequest& request) {
  Journal& journal = *volume.journal;
  if (request.dinodes != 0) {
    new_dinodes.last_set = journal.running_set();
    if (new_dinodes.first_set == 0) new_dinodes.first_set = new_dinodes.last_set;
    return;
  }
  if (new_dinodes.first_set == 0 || new_dinodes.first_set > journal.committed_set()) return;
  new_dinodes.blocks_since += request.blocks + request.wished;
  if (new_dinodes.blocks_since < volume.geometry.blocks_for(kBytesAheadOfDinodes)) return;
  new_dinodes.blocks_since = 0;
  new_dinodes.first_set = new_dinodes.last_set > journal.committed_set() ? new_dinodes.last_set : 0;
  if (volume.device.geometry().discard_granularity_bytes != 0) journal.start_write_back();
}

bool Allocator::Impl::must_provision() {
  if (std::exchange(pool_refusals_seen, volume.pool_refusals) != volume.pool_refusals ||
      volume.journal->has_refused_blocks())
    probation_blocks = volume.geometry.blocks_for(kProbationBytes);
  return probation_blocks != 0 || volume.options.provision;
}

Task<Result<>> Allocator::Impl::provision(Allotment::State& allotment) {
  if (zeros.size() == 0) zeros = AlignedBuffer(kProvisionStepBytes);
  ResourceGroup& group = allotment.use.group();
  const ondisk::Geometry& geometry = volume.geometry;
  for (std::uint32_t blocks = allotment.reserved; blocks != 0;) {
    const auto most = static_cast<std::uint32_t>(geometry.blocks_for(kProvisionStepBytes));
    const BlockRun run = allotment.choose_to_provision(blocks, most);
    if (run.length == 0) co_return allotment.none_found();
    // A damaged bitmap must not cost a block its contents. Taking the block reports the damage.
    for (std::uint32_t at = run.first; at < run.end(); ++at)
      if (volume.cache.in_use(group.block_at(at))) co_return Result<>{};
    group.unreserve(run.length);
    group.hold(run);
    allotment.provisioned.push_back(run);
    CO_TRY_VOID(volume.check_writable());
    // Device::write_zeros() may unmap the blocks instead.
    const WriteSpan bytes = zeros.span().first(geometry.offset_bytes(BlockNo(run.length)));
    const Result<> written =
        co_await volume.device.write(geometry.offset_bytes(group.block_at(run.first)), bytes, WriteMode::cached);
    if (is_pool_full(written)) {
      ++volume.pool_refusals;
      co_return fail_pool_full(volume.device.name());
    }
    // Any other error is left to the write of the real contents.
    if (!written) break;
    probation_blocks -= std::min<std::uint64_t>(probation_blocks, run.length);
    blocks -= run.length;
  }
  co_return Result<>{};
}

}  // namespace corral
