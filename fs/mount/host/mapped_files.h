/// The mount's side of corral map: device-mapper devices that access files' blocks on the shared disk directly. The
/// control commands are in fs/control/reports/host.h. "grow-map" fails with EBUSY if another node has the file mapped
/// too, and "unmap" if the device is open.
///
/// The disk sees a device's writes as this host's, so a fence blocks them too. But the host registers again for its
/// next incarnation, and by then all devices must be stopped. lose() does that. If the process was killed, its guard
/// does (abort_guard.h), or else the next process that registers a key for the host (base/disk/dm/mapped_writers.h).
///
/// A guest treats a write that a fence rejects as a disk error. All devices are therefore suspended as soon as a fence
/// is possible (set_doubt()), which drains their in-flight I/O. After a loss of membership, I/O fails or stays queued,
/// as each mapping specifies. The next incarnation claims the file again. Queued I/O resumes if no other node has used
/// the file (FileMaps::resume), and fails otherwise.
///
/// A device keeps the mount busy, like an open file. A placeholder device (claim()) holds the disk for device-mapper,
/// so that no other process can claim it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "base/async/helper_threads.h"
#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/disk/dm/device_mapper.h"
#include "base/disk/dm/mapping_guard.h"
#include "base/file_descriptor.h"
#include "base/log.h"
#include "base/result.h"
#include "fs/core/file_maps.h"
#include "fs/core/filesystem.h"
#include "fs/fuse/front.h"
#include "fs/snapshot/snapshots.h"

namespace corral {

/// Converts a file's extents to a device-mapper table. `volume` says where the volume is stored.
Result<std::vector<MapSegment>> table_of_file(const std::vector<Extent>& extents, std::uint32_t block_bytes,
                                              std::uint64_t size_bytes, const MapTable& volume);

class MappedFiles {
 public:
  /// `mapper` is called on a separate thread.
  MappedFiles(EventLoop& loop, std::unique_ptr<DeviceMapper> mapper, Logger log);

  /// Fails with EOPNOTSUPP unless the device is a kernel block device.
  static Result<> check(const std::string& disk);
  /// Claims the disk for device-mapper. Fails with EBUSY if another process holds it, or like check().
  Task<Result<>> claim(std::string disk, std::string volume);
  bool claimed() const { return !disk_.empty(); }

  /// Attaches the incarnation that serves from now on. `mapping` may be null. `directory` is the mount point.
  void attach(Filesystem& filesystem, snapshot::Snapshots& snapshots, const MappingGuard* mapping, Front& front,
              std::string directory);
  static bool knows(const nlohmann::json& request);
  Task<Result<nlohmann::json>> run(nlohmann::json request);
  /// The paths by which the files were mapped.
  std::vector<std::string> files() const;

  /// NodeLease::on_doubt.
  void set_doubt(bool doubt);
  /// While a path is registered (PathGate): returns when no device has a request in flight. Lasts until release().
  Task<void> hold();
  void release();
  /// Call this on a loss of membership. Returns when no device has I/O in flight or can start any.
  Task<void> lose();
  /// Returns when no command uses the lost incarnation either.
  Task<void> detach();
  /// Fails the queued I/O, because the node will not rejoin.
  Task<void> give_up();
  /// For a clean unmount: unmaps the devices that are not open, fails the others, and then detaches.
  Task<void> close();
  /// Releases the disk. Call this when the mount no longer uses it.
  Task<void> release_claim();

  // Another process continues the mount.

  struct Saved {
    struct Map {
      MapClaim claim;
      MapDevice device;
      std::string file;
      bool outlasts_loss = false;
      std::uint64_t size_bytes = 0;
      std::vector<MapSegment> table;
    };
    std::string disk;
    std::string volume;
    std::vector<Map> maps;
  };
  /// True if every device passes I/O on, and no command is running.
  bool is_idle() const;
  /// A successor after a crash needs no tables, because it reads the extents again.
  Saved save(bool with_tables) const;
  /// Called when save() may return something else.
  std::function<void()> on_change;
  /// The descriptor that keeps the mount busy, or -1.
  int use_of_mount() const { return in_use_.get(); }
  /// `claimed`: the incarnation continues, and inherit() follows.
  void restore(const Saved& saved, bool claimed, std::string directory, FileDescriptor use_of_mount);
  Task<Result<>> inherit(Filesystem& filesystem);
  /// lose(), which also fails a device that the crashed process has created and not saved.
  Task<void> lose_after_crash();

 private:
  /// What a device does with I/O.
  enum class Use { open, held, failing };
  struct Mapped {
    MapDevice device;
    std::string file;
    bool outlasts_loss;  ///< I/O is queued during a loss
    std::uint64_t size_bytes = 0;
    std::vector<MapSegment> table{};
    MapClaim claim{};
    bool claimed = true;                 ///< by the current incarnation
    std::optional<Use> use = Use::open;  ///< empty while the device has no table
  };
  bool serves() const;
  Use wanted_use(const Mapped& mapped) const;
  Task<void> settle();
  Task<Result<>> settle_one(BlockNo inode);
  Task<void> resume_all();
  Task<void> resume(BlockNo inode);
  Task<Result<nlohmann::json>> map(BlockNo inode, Mapped mapped, bool shared);
  Task<Result<nlohmann::json>> grow(BlockNo inode, std::uint64_t size_bytes);
  Task<Result<nlohmann::json>> unmap(BlockNo inode);
  Task<Result<>> make_device(BlockNo inode, Mapped& mapped);
  Task<Result<>> find_table(BlockNo inode, Mapped& mapped);
  Task<Result<>> use_mapper(std::function<Result<>(DeviceMapper&)> call);
  nlohmann::json list() const;
  void keep_in_use();

  EventLoop& loop_;
  std::shared_ptr<DeviceMapper> mapper_;
  Logger log_;
  std::string disk_;    ///< "8:0"
  std::string volume_;  ///< the prefix of the device names
  std::map<BlockNo, Mapped> mapped_;
  FileDescriptor in_use_;
  Filesystem* filesystem_ = nullptr;  ///< null between two incarnations
  snapshot::Snapshots* snapshots_ = nullptr;
  const MappingGuard* mapping_ = nullptr;
  Front* front_ = nullptr;
  std::string directory_;
  bool doubt_ = false;
  bool held_ = false;
  Mutex commands_;  ///< one at a time
  Mutex settling_;
  HelperThreads thread_;
  Scope work_;
};

}  // namespace corral
