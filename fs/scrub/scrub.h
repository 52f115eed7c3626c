/// Checks a mounted volume, in short steps between which it holds nothing.
///
/// It walks the system files and then the tree, which gives each finding its path. A rename can hide a file from that
/// walk, so the resource groups follow, each with the dinodes of its bitmap that the walk has not seen. Last, it
/// reviews the record of damage. It also seals the blocks that have no seal of the volume's epoch. The caller
/// keeps the Position and paces the steps. Any node can continue from a Position.
#pragma once

#include <bitset>
#include <unordered_map>
#include <vector>

#include "fs/scrub/damage_monitor.h"
#include "fs/scrub/owner_search.h"

namespace corral::scrub {

struct Options {
  std::string path{};  ///< from the volume's root; empty for the whole volume
  bool data = false;
  bool repair = false;
};

struct Position {
  enum class Stage : std::uint8_t { system, tree, groups, record, done };
  Stage stage = Stage::system;
  /// For each directory from the top down, the place of the name that is being checked. Empty before the top itself.
  std::vector<DirectoryCookie> places{};
  std::uint64_t next = 0;  ///< the next block of the groups
  /// A file that has taken more than one step.
  BlockNo inode{};
  std::uint64_t file_block = 0;
  bool in_data = false;
  std::uint64_t inodes = 0;      ///< checked so far
  std::uint64_t unrepaired = 0;  ///< findings so far
};

class Scrub {
 public:
  Scrub(Filesystem& filesystem, DamageMonitor& monitor, Options options)
      : fs_(filesystem), monitor_(monitor), options_(std::move(options)), checker_(filesystem) {}

  /// Advances the position. A step ends at its first finding, so that a later error cannot hide what a repair has lost.
  Task<Result<std::optional<Verdict>>> step(Position& position);
  std::uint64_t cost_bytes() const { return checker_.cost_bytes(); }
  /// Of the last step.
  const Coverage& coverage() const { return coverage_; }

 private:
  struct Level {
    HeldDirectory::Pointer directory;
    std::string path;
    std::deque<HeldDirectory::Name> names{};
  };
  enum class Visited : std::uint8_t { partly, file, directory };
  bool step_is_over() const { return found_ || checker_.cost_bytes() >= step_ends_at_; }
  Checker::Repairs repairs() const { return options_.repair ? Checker::Repairs::all : Checker::Repairs::seals; }
  void count(const Coverage& coverage);
  void note(Position& position, Verdict verdict, std::string path);
  Task<Result<std::optional<Verdict>>> check_inode(const Subject& subject, std::uint64_t from);
  Task<Result<Visited>> visit(Position& position, const Subject& subject, std::string path);
  // These three return true at the end of their stage.
  Task<Result<bool>> walk_tree(Position& position);
  Task<Result<bool>> walk_groups(Position& position);
  Task<Result<bool>> review_record(const Position& position);
  Task<Result<Subject>> resolve_top(const Position& position, Level& top);
  Task<Result<>> advance(Position& position, std::vector<Level>& levels);
  Task<Result<>> walk_group(Position& position, std::size_t index);
  void mark_seen(BlockNo inode);
  bool was_seen(BlockNo inode) const;

  Filesystem& fs_;
  DamageMonitor& monitor_;
  const Options options_;
  Checker checker_;
  std::uint64_t step_ends_at_ = 0;
  std::optional<Verdict> found_;
  /// For the inode at the position. A scrub that continues on another node searches again.
  std::optional<OwnerSearch> search_;
  Coverage coverage_;
  bool has_begun_ = false;
  bool has_sealed_ = false;
  /// For speed only, and bounded: an inode that is missing here is checked twice.
  static constexpr std::size_t kSeenPerChunk = 256;
  std::unordered_map<std::uint64_t, std::bitset<kSeenPerChunk>> seen_;
};

}  // namespace corral::scrub
