/// A mounted volume on this node: puts the parts together, mounts (superblock, system files, journal replay), unmounts,
/// withdraws.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/disk/flush_saver.h"
#include "base/log.h"
#include "base/ondisk/validate.h"
#include "base/random.h"
#include "base/result.h"
#include "fs/core/attributes/extended_attributes.h"
#include "fs/core/data/file_data.h"
#include "fs/core/data/metadata_tree.h"
#include "fs/core/epoch_watch.h"
#include "fs/core/inode.h"
#include "fs/core/locks/freezer.h"
#include "fs/core/mount_options.h"
#include "fs/core/names/directory.h"
#include "fs/core/names/inodes_ahead.h"
#include "fs/core/operations.h"
#include "fs/core/reclaimer.h"
#include "fs/core/recovery_work.h"
#include "fs/core/space/allocator.h"
#include "fs/core/volume.h"
#include "journal/offline/journals.h"

namespace corral {

class FileMaps;
class IdleGlocks;
class Projects;
class UnsyncedWatcher;

class Filesystem {
 public:
  /// The seams a mount stands on; all outlive it.
  struct Environment {
    Executor& executor;
    Device& device;
    LogSink& log;
    std::uint64_t random_seed;
    /// Whether a caller has the group among its additional ones. None: no caller has such.
    std::function<bool(const Caller& caller, std::uint32_t gid)> in_additional_groups = {};
    /// Grants the glocks where the volume is shared with other nodes. None: this node is alone (lock_nolock).
    LockSpace* lock_space = nullptr;
    /// This node's journal, and the number of its statfs_change and quota_change files.
    JournalId journal{0};
    /// True if no other node has the volume mounted: all dirty journals are replayed, not just the own one.
    bool first_mounter = true;
    /// Told once when the mount withdraws: nothing more is written, and what was not written yet stays so.
    std::function<void(const Error& reason)> withdrawn = {};
    /// What the process before an upgrade has passed on (fs/node/mount_hints.h). Only mount() uses it.
    struct Handover {
      Device* layout;   ///< `device`, for the reads that need no lock
      LogPosition log;  ///< Journal::position_if_empty()
    };
    std::optional<Handover> handover = {};
  };

  /// Reads the superblock, replays dirty journals (not for spectators), opens the system files and this node's journal.
  /// Errors name what is wrong and what to do.
  static Task<Result<std::unique_ptr<Filesystem>>> mount(Environment environment, MountOptions options);
  /// For a remount.
  void set_atime_policy(AtimePolicy policy) { options_.atime = policy; }
  /// Frees unlinked inodes, writes everything, leaves the journal clean, lets go of everything in memory. The kernel
  /// must have let go of the mount. After a withdraw nothing is written
  /// and EIO is returned.
  Task<Result<>> unmount();
  /// A dinode that was found by its address alone, and its glock, under which no node frees it.
  struct FoundDinode {
    GlockHolder holder;
    BlockRef block;
    const ondisk::Dinode& dinode() const { return block->as<ondisk::Dinode>(); }
  };
  /// Looks at the block only where the bitmap gives it this state: a free one may be given out at any moment. ESTALE
  /// where it has another.
  Task<Result<FoundDinode>> find_dinode(BlockNo address, ondisk::BlockState state, GlockMode mode = GlockMode::shared);
  /// Without unmount(): the node's death, wherever its work stands. Nothing is written.
  ~Filesystem();

  /// Call this before the first change by an application. The watcher is called until stop_watching().
  void watch_unsynced(UnsyncedWatcher& watcher);
  /// This also removes GlockTable::observer.
  void stop_watching() {
    volume_.unsynced = nullptr;
    glocks_.observer = nullptr;
  }

  Operations& operations() { return operations_; }
  BlockNo root() const { return BlockNo(superblock_.root_dir.addr); }
  Volume& volume() { return volume_; }
  const FlushSaver& device() const { return device_; }
  const ondisk::SuperblockInfo& superblock() const { return superblock_; }
  Journal* journal() { return journal_.get(); }
  Allocator& allocator() { return *allocator_; }
  MetadataTree& tree() { return *tree_; }
  Directories& directories() { return *directories_; }
  FileData& data() { return *data_; }
  ExtendedAttributes& attributes() { return *attributes_; }
  EpochWatch& epoch() { return epoch_; }
  Freezer& freezer() { return *freezer_; }
  InodeTable& inodes() { return *inodes_; }
  InodesAhead& ahead() { return *ahead_; }
  FileMaps& maps() { return *maps_; }
  Projects& projects() { return *projects_; }
  Reclaimer& reclaimer() { return *reclaimer_; }
  RecoveryWork& recovery_work() { return *recovery_work_; }
  GlockTable& glocks() { return glocks_; }
  /// One of the volume's own files or directories; a corrupt error if it is missing.
  Task<Result<InodeRef>> system_inode(InodeRef directory, std::string name);
  /// Keeps the shape of the directory tree still while a directory moves to another parent.
  Glock& rename_glock() { return *rename_glock_; }

  bool in_group(const Caller& caller, std::uint32_t gid) const;

 private:
  Filesystem(Environment environment, MountOptions options, ondisk::SuperblockInfo superblock);
  Task<Result<>> open();
  Task<Result<>> join_cluster();
  struct Replayed {
    std::optional<OfflineReplay> own;  ///< none on a mount that writes nothing
    bool work_left = false;            ///< by nodes that died, or whose journals were left frozen
  };
  Task<Result<Replayed>> replay_journals();
  Task<Result<OfflineReplay>> continue_journal();
  Task<Result<>> read_ahead(InodeRef inode);
  Task<Result<Allocator::SystemFiles>> open_system_files();
  void open_journal(const OfflineReplay& own);
  void withdrawn(const Error& reason);
  Task<void> reclaim_everything();
  Task<Result<>> write_what_is_waiting();
  Result<> unless_unreachable(Result<> synced);
  Task<Result<>> write_everything();
  /// Lets go of everything in memory without writing.
  Task<void> abandon_mount();

  Environment environment_;
  MountOptions options_;
  ondisk::SuperblockInfo superblock_;
  FlushSaver device_;
  EpochWatch epoch_;  ///< outlives the reads of the cache
  BlockCache cache_;
  GlockTable glocks_;
  std::unique_ptr<GlockKeeper> keeper_;
  GlockHolder journal_glock_;
  GlockRef rename_glock_;
  Volume volume_;
  std::unique_ptr<Journal> journal_;
  std::unique_ptr<UnsyncedInodes> unsynced_;
  std::unique_ptr<InodeTable> inodes_;
  std::unique_ptr<Allocator> allocator_;
  std::unique_ptr<MetadataTree> tree_;
  std::unique_ptr<Directories> directories_;
  std::unique_ptr<InodesAhead> ahead_;
  std::unique_ptr<FileData> data_;
  std::unique_ptr<ExtendedAttributes> attributes_;
  std::unique_ptr<Freezer> freezer_;
  std::unique_ptr<Reclaimer> reclaimer_;
  Operations operations_;
  std::unique_ptr<FileMaps> maps_;
  std::unique_ptr<Projects> projects_;
  InodeRef root_;
  std::unique_ptr<RecoveryWork> recovery_work_;
  std::unique_ptr<IdleGlocks> idle_glocks_;
};

}  // namespace corral
