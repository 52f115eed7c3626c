#include "journal/offline/recorded_damage.h"

namespace corral {

Task<ondisk::DamageList> read_recorded_damage(const VolumeReader& volume) {
  const Result<OfflineInode> file = co_await volume.system_file(ondisk::kDamageFileName);
  ondisk::DamageList list;
  if (!file && file.error().code() == ENOENT) co_return list;
  const auto bytes =
      file ? co_await volume.read_contents(*file, ondisk::kDamageFileBytes) : std::unexpected(file.error());
  if (bytes) co_return ondisk::DamageList::decode(*bytes);
  list.set({.kind = ondisk::DamageKind::overflow,
            .problem = "the record of damage cannot be read: " + bytes.error().describe()});
  co_return list;
}

}  // namespace corral
