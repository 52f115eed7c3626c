/// The result of checking one inode or resource group of a mounted volume.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/ondisk/damage_record.h"

namespace corral::scrub {

using ondisk::Damage;
using ondisk::DamageKind;

enum class Remedy : std::uint8_t {
  repair,    ///< a scrub can repair it
  repaired,  ///< and has done so
  fsck,      ///< it needs the whole volume at rest
  restore,   ///< the data is lost, and the file must be written again
};

struct Problem {
  BlockNo block;
  std::string text;
  std::string repair{};  ///< as an order: "set it to 3"
};

/// Counts metadata blocks.
struct Coverage {
  std::uint64_t blocks = 0;
  std::uint64_t sealed = 0;        ///< of those
  std::uint64_t newly_sealed = 0;  ///< of those, by this check
  bool is_whole() const { return sealed == blocks; }
  Coverage& operator+=(const Coverage& more) {
    blocks += more.blocks;
    sealed += more.sealed;
    newly_sealed += more.newly_sealed;
    return *this;
  }
};

struct Verdict {
  /// A block of garbage can have hundreds of problems, and the first ones say enough.
  static constexpr std::size_t kMostListed = 16;

  DamageKind kind = DamageKind::inode;
  BlockNo object{};
  BlockNo directory{};
  std::string path{};
  std::uint64_t offset_bytes = 0;  ///< of the first unreadable data
  std::vector<Problem> problems{};
  std::vector<std::string> losses{};  ///< what the repair gives up; its blocks stay allocated
  std::size_t unverified = 0;         ///< of those, blocks that stay in use with a new checksum
  Remedy remedy = Remedy::repair;

  bool is_gone = false;       ///< the inode or its name was removed
  bool is_directory = false;  ///< and a walk may enter it
  bool has_data = false;
  Coverage coverage{};  ///< of an object without problems
  /// The file block at which the next check continues. A large file is checked in slices.
  std::optional<std::uint64_t> resume{};

  /// The repair would take a pointer off this block, which is in use. It may be a copy that an older fsck has made, so
  /// the repair waits until another pointer to it is known.
  BlockNo disputed{};
  bool has_sought = false;  ///< the inode has the block that Checker::look_for() names

  bool is_sound() const { return problems.empty(); }
  void add(Problem problem) {
    if (problems.size() < kMostListed) problems.push_back(std::move(problem));
  }
  void leave_to_fsck(BlockNo block, std::string text) {
    add({block, std::move(text)});
    remedy = Remedy::fsck;
  }
};

}  // namespace corral::scrub
