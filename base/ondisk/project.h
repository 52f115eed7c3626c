/// The on-disk format of directory quotas. See "Directory quotas" in docs/internals/SPEC.md.
///
/// A *project* is a directory tree with a quota. Each of its inodes carries the project's ID, and the project file has
/// a record with its limits and usage. An ID is never reused, so an ID without a matching record means "no project".
#pragma once

#include <algorithm>
#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <optional>

#include "base/ondisk/layout.h"

namespace corral::ondisk {

/// In the master directory. It exists from the first project on.
inline constexpr const char* kProjectFileName = "corral_projects";

/// The low bits of an ID select its record. The high bits count the earlier projects of that record.
inline constexpr std::uint32_t kProjectIdStep = 1U << 20;
/// Record 0 is unused, so that no ID is 0.
inline constexpr std::uint32_t kProjectRecords = 1'000'000;
constexpr std::uint32_t record_of_project(std::uint32_t id) {
  return id % kProjectIdStep;
}

/// The ID occupies the first bytes of di_reserved. It is 0 outside all projects.
inline std::uint32_t project_of(const Dinode& dinode) {
  std::array<std::uint8_t, sizeof(be32)> bytes{};
  std::ranges::copy_n(dinode.reserved.begin(), sizeof(be32), bytes.begin());
  return std::bit_cast<be32>(bytes);
}
inline void set_project(Dinode& dinode, std::uint32_t id) {
  std::ranges::copy(std::bit_cast<std::array<std::uint8_t, sizeof(be32)>>(be32(id)), dinode.reserved.begin());
}
static_assert(offsetof(Dinode, reserved) == 188);

/// Some inodes below the top directory may not carry the ID yet.
inline constexpr std::uint32_t kProjectIncomplete = 1;

/// It has the size of a Quota, so the project file is laid out like the quota file. A limit of 0 means unlimited.
struct ProjectRecord {
  be32 id;  ///< in a free record, of its last project
  be32 flags;
  InodeIdentity top;  ///< zeros in a free record
  be64 block_limit;
  be64 blocks;  ///< signed: one node may merge its frees before another merges the allocations
  be64 inode_limit;
  be64 inodes;  ///< signed
  std::array<std::uint8_t, 32> reserved;

  bool in_use() const { return top.addr != 0; }
  bool is_of(std::uint32_t project) const { return in_use() && id == project; }
  bool has_top(const Dinode& dinode) const {
    return top.addr.value() == dinode.num.addr.value() && top.formal_ino.value() == dinode.num.formal_ino.value();
  }
  bool is_complete() const { return (flags & kProjectIncomplete) == 0; }
  void release() {
    const be32 last = id;
    *this = {};
    id = last;
  }
};
static_assert(sizeof(ProjectRecord) == sizeof(Quota));

/// A node's unmerged change of a project's usage. It shares the quota_change file with users and groups, in a slot
/// whose qc_change is 0. Other implementations take such a slot as free (gfs2_quota_init() in fs/gfs2/quota.c), and set
/// all its fields when they use it (do_qc()). So they never charge it to a user or group.
struct ProjectChange {
  std::uint32_t project = 0;
  bool of_inodes = false;
  std::int64_t amount = 0;
};
inline constexpr std::int64_t kLargestProjectChange = (std::int64_t{1} << 30) - 1;

inline std::optional<ProjectChange> project_change_in(const QuotaChange& slot) {
  const std::int32_t amount = static_cast<std::int32_t>(slot.flags.value()) >> 1;
  if (slot.change != 0 || slot.id == 0 || amount == 0) return std::nullopt;
  return ProjectChange{.project = slot.id, .of_inodes = (slot.flags & 1U) != 0, .amount = amount};
}
inline QuotaChange slot_with(const ProjectChange& change) {
  const std::int64_t amount = std::clamp(change.amount, -kLargestProjectChange, kLargestProjectChange);
  QuotaChange slot{};
  slot.flags = static_cast<std::uint32_t>(amount) << 1 | (change.of_inodes ? 1U : 0U);
  slot.id = change.project;
  return slot;
}

}  // namespace corral::ondisk
