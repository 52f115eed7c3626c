/// The command "scrub", which takes one step of a scrub, and the record of damage. corral-scrub(8) describes the
/// fields.
#pragma once

#include "base/json_struct.h"

namespace corral::reports {

struct DamagedObject {
  std::string kind{};
  Nullable<std::uint64_t> inode{};
  Nullable<std::string> path{};
};
JSON_KEYS(DamagedObject, kind, inode, path)

struct DamageEntry {
  Flat<DamagedObject> object{};
  Nullable<std::uint64_t> block{};
  std::int64_t time = 0;
  std::string problem{};
};
JSON_KEYS(DamageEntry, object, block, time, problem)

struct Damage {
  std::uint64_t count = 0;  ///< of the entries that fail calls
  bool has_leftovers = false;
  std::vector<DamageEntry> entries{};
};
JSON_KEYS(Damage, count, has_leftovers, entries)

struct ScrubProblem {
  std::uint64_t block = 0;
  std::string problem{};
  std::string repair{};
  bool operator==(const ScrubProblem&) const = default;
};
JSON_KEYS(ScrubProblem, block, problem, repair)

struct ScrubFinding {
  Flat<DamagedObject> object{};
  std::string remedy{};
  std::vector<std::string> losses{};
  std::vector<ScrubProblem> problems{};
};
JSON_KEYS(ScrubFinding, object, remedy, losses, problems)

/// The reply is a ScrubStart if there is no position, and else a ScrubStep.
struct ScrubRequest {
  std::string command = "scrub";
  std::vector<std::uint8_t> path{};
  bool data = false;
  bool repair = false;
  std::optional<std::uint64_t> run{};  ///< any number that the steps of one scrub share
  std::optional<std::vector<std::uint64_t>> position{};
};
JSON_KEYS(ScrubRequest, command, path, data, repair, run, position)

struct ScrubStart {
  std::string volume{};  ///< its UUID
  std::uint64_t inodes = 0;
  std::vector<std::uint64_t> position{};
};
JSON_KEYS(ScrubStart, volume, inodes, position)

/// Counts metadata blocks.
struct ScrubChecksums {
  std::uint64_t blocks = 0;
  std::uint64_t covered = 0;
  std::uint64_t added = 0;
  Nullable<std::string> obstacle{};  ///< why missing checksums could not be added
};
JSON_KEYS(ScrubChecksums, blocks, covered, added, obstacle)

struct ScrubStep {
  std::vector<std::uint64_t> position{};
  std::string stage{};
  std::uint64_t checked = 0;
  std::uint64_t cost_bytes = 0;
  Nullable<ScrubFinding> finding{};
  std::optional<Damage> damage{};  ///< at the stage "done"
  ScrubChecksums checksums{};      ///< of this step
};
JSON_KEYS(ScrubStep, position, stage, checked, cost_bytes, finding, damage, checksums)

}  // namespace corral::reports
