/// Keeps the volume's record of damage true, in the background of one incarnation.
///
/// A failed call only tells where to look (fs/core/damage_reports.h). The monitor checks that object as a scrub would,
/// which gives the block and the path, and tells a bad sector from a failed path. An entry is removed only by such a
/// check.
#pragma once

#include <functional>
#include <map>
#include <set>

#include "base/async/cancellation_token.h"
#include "fs/scrub/checker.h"
#include "fs/scrub/damage_file.h"
#include "fs/scrub/held_directory.h"

namespace corral::scrub {

class DamageMonitor {
 public:
  struct Listener {
    /// The record has a new entry, from any node.
    std::function<void(const Damage&)> found = [](const Damage&) {};
    /// This node has changed the verdict's inode or directory.
    std::function<void(const Verdict&)> repaired = [](const Verdict&) {};
  };
  DamageMonitor(Filesystem& filesystem, Listener listener);
  ~DamageMonitor();
  DamageMonitor(const DamageMonitor&) = delete;
  DamageMonitor& operator=(const DamageMonitor&) = delete;
  /// Before the filesystem is unmounted.
  Task<void> end();

  DamageFile& file() { return file_; }
  /// Takes the result of a check that has found damage, or repaired it.
  void record(const Verdict& verdict);
  /// Checks the entry's object again, and removes the entry if its damage is gone.
  Task<Result<>> review(Damage damage);

 private:
  struct Located {
    HeldDirectory::Pointer directory;
    Subject subject;
    std::string path;
  };
  struct Suspect {
    BlockNo directory{};
    std::uint64_t first_block = 0;  ///< of the data to read
    std::uint64_t end_block = 0;
    bool has_failed = false;  ///< on its metadata
    bool was_cut = false;
    bool has_shrunk = false;
  };
  void take(const DamageReport& report);
  void note_shrunk(BlockNo inode);
  void note_leftover(const std::string& cause);
  Task<void> run();
  Task<Result<>> work();
  Task<Result<>> investigate(BlockNo inode, Suspect suspect);
  Task<Result<Located>> locate(BlockNo inode, BlockNo directory);
  Task<Result<Verdict>> check_whole(const Located& located, Checker::Repairs repairs);
  void announce();

  Filesystem& fs_;
  Listener listener_;
  DamageFile file_;
  std::map<BlockNo, Suspect> suspects_;
  std::pair<BlockNo, std::string> last_report_;  ///< its directory and its text
  std::string last_failure_;
  std::set<Damage::Key> announced_;
  std::optional<CancellationToken> token_;  ///< of the present round
  bool ending_ = false;
  bool given_up_ = false;
  Event wake_;
  Event ended_;
  Scope background_;
};

}  // namespace corral::scrub
