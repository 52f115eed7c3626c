#include "fs/core/locks/glock_operations.h"

namespace corral {

namespace {
constexpr GlockOperations kInode{.noun = "inode",
                                 .write = &GlockKeeper::write_inode,
                                 .invalidate = &GlockKeeper::invalidate_inode,
                                 .known_to_kernel = true,
                                 .expects_changes = true,
                                 .deferred_is_local = true};
/// It protects no blocks. The inode glock still orders every access to the disk.
constexpr GlockOperations kData{
    .noun = "the data of inode", .write = nullptr, .known_to_kernel = true, .deferred_is_local = true};
constexpr GlockOperations kResourceGroup{.noun = "resource group", .invalidate = &GlockKeeper::invalidate_group};
constexpr GlockOperations kIopen{.wanted = &GlockKeeper::iopen_wanted, .shared_holders_stay = true};
constexpr GlockOperations kFreeze{
    .write = &GlockKeeper::write_everything, .shared_is_local = true, .changed_together = true};
/// The grant itself is what the requesting node needs, so a hold time would be useless.
constexpr GlockOperations kTotals{
    .write = &GlockKeeper::write_statfs, .changed_together = true, .has_hold_time = false};
constexpr GlockOperations kThaw{.wanted = &GlockKeeper::thaw_wanted};
constexpr GlockOperations kOther{};
}  // namespace

const GlockOperations& operations_of(GlockName name) {
  if (name.type == GlockType::inode) return kInode;
  if (name.type == GlockType::data) return kData;
  if (name.type == GlockType::resource_group) return kResourceGroup;
  if (name.type == GlockType::iopen) return kIopen;
  if (name == kFreezeGlock) return kFreeze;
  if (name == kTotalsGlock) return kTotals;
  if (name == kThawGlock) return kThaw;
  return kOther;
}

}  // namespace corral
