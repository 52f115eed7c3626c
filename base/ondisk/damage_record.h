/// The record of damage: a system file that lists what mounts have found and nobody has repaired
/// (docs/internals/SPEC.md).
#pragma once

#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/strong.h"

namespace corral::ondisk {

inline constexpr const char* kDamageFileName = "corral_damage";
inline constexpr std::size_t kDamageEntries = 128;
inline constexpr std::size_t kDamageEntryBytes = 512;
inline constexpr std::size_t kDamageFileBytes = kDamageEntries * kDamageEntryBytes;

enum class DamageKind : std::uint8_t {
  inode = 1,     ///< its metadata, or its directory entry
  group = 2,     ///< a resource group
  data = 3,      ///< a bad sector in a file's data
  leftover = 4,  ///< blocks or inodes that nothing refers to, which fail no call
  overflow = 5,  ///< further damage that did not fit
};
std::string_view name_of(DamageKind kind);

struct Damage {
  DamageKind kind = DamageKind::inode;
  BlockNo object{};  ///< the inode, or the group's header; 0 for the last two kinds
  BlockNo block{};   ///< 0 if unknown, as is the directory
  BlockNo directory{};
  std::uint64_t offset_bytes = 0;  ///< of unreadable data in its file
  std::int64_t seconds = 0;        ///< when it was found, since 1970
  std::string path{};              ///< from the volume's root; both texts are escaped()
  std::string problem{};

  using Key = std::pair<DamageKind, BlockNo>;
  Key key() const { return {kind, object}; }
  std::string describe() const { return path.empty() ? problem : path + ": " + problem; }
};

/// At most kDamageEntries, and one for each key.
class DamageList {
 public:
  /// Entries with a wrong checksum count as an overflow, because their damage is no longer listed.
  static DamageList decode(std::span<const std::byte> bytes);
  /// Long texts are shortened.
  std::vector<std::byte> encode() const;

  /// An entry that is replaced keeps its time.
  void set(Damage damage);
  void erase(Damage::Key key) { entries_.erase(key); }
  const std::map<Damage::Key, Damage>& entries() const { return entries_; }

 private:
  std::map<Damage::Key, Damage> entries_;
};

}  // namespace corral::ondisk
