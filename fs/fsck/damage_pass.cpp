#include "fs/fsck/damage_pass.h"

#include <algorithm>

#include "journal/offline/recorded_damage.h"

namespace corral::fsck {

namespace {
ondisk::DamageList of_file_data(const ondisk::DamageList& all) {
  ondisk::DamageList kept;
  for (const auto& [key, damage] : all.entries())
    if (damage.kind == ondisk::DamageKind::data) kept.set(damage);
  return kept;
}
}  // namespace

Task<bool> has_recorded_damage(const VolumeReader& volume) {
  const ondisk::DamageList all = co_await read_recorded_damage(volume);
  co_return all.entries().size() != of_file_data(all).entries().size();
}

Task<Result<>> clear_recorded_damage(Device& device) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  if (!co_await has_recorded_damage(volume)) co_return Result<>{};
  const ondisk::Geometry& geometry = volume.geometry();
  AlignedBuffer bytes(ondisk::kDamageFileBytes);
  std::ranges::copy(of_file_data(co_await read_recorded_damage(volume)).encode(), bytes.span().begin());
  CO_TRY(const OfflineInode file, co_await volume.system_file(ondisk::kDamageFileName));
  CO_TRY(const auto extents, co_await volume.map(file, FileBlock(geometry.blocks_for(bytes.size()))));
  for (const FileExtent& extent : extents) {
    const auto part =
        bytes.span().subspan(extent.first.value << geometry.block_shift(), extent.length << geometry.block_shift());
    CO_TRY_VOID(co_await device.write(geometry.offset_bytes(extent.start), part, WriteMode::write_through));
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
