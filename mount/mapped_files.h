/// Files of a mount as block devices of this host (corral map): the kernel's device-mapper reads and writes their
/// blocks on the shared disk, past this process.
///
///     map           "inode", "file" (its path, for people), "shared": also where another node has it mapped,
///                   "on_loss": "error" or "wait"
///                   ->  "device", "size_bytes"
///     grow-map      "inode", "size_bytes"; EBUSY where another node has it mapped, too
///                   ->  as map
///     unmap         "inode"; EBUSY where a program has the device open
///                   ->  "device"
///     maps          ->  "maps": [{"inode", "file", "device", "size_bytes", "on_loss", "waits"}]
///
/// The disk knows a device's writes as this host's, like those of the mount's process, so a fence keeps them out as
/// well. But the host registers there anew when the mount's next life begins. By then no device writes any more: lose()
/// sees to that; where the process was killed its guard does (abort_guard.h), or else the next mount on this host,
/// before it opens the disk.
///
/// A guest takes a write that the fence has cut off for an error of its disk. So all devices hold requests back from
/// when a fence may come (set_doubt()): what was on its way has then been answered. When the node is lost requests get
/// errors, or wait for the next life, as the mapping says. That life claims the file anew; what waited goes on if
/// no other node has used it (FileMaps::go_on), and gets errors otherwise.
///
/// While there are devices the mount is in use, as by an open file. Before any other program can have the disk a device
/// without use (claim()) holds it for the device-mapper, which shares what it has with none but itself.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "base/file_descriptor.h"
#include "base/helper_threads.h"
#include "base/log.h"
#include "base/result.h"
#include "base/sync.h"
#include "base/task.h"
#include "disk/dm/device_mapper.h"
#include "fs/file_maps.h"
#include "fs/filesystem.h"
#include "fuse/front.h"

namespace corral {

/// A file's blocks as a table for the device-mapper; `disk` is as "8:0".
std::vector<MapSegment> table_of_file(const std::vector<Extent>& extents, std::uint32_t block_bytes,
                                      std::uint64_t size_bytes, const std::string& disk);

class MappedFiles {
 public:
  /// `mapper` is used on a thread of its own.
  MappedFiles(EventLoop& loop, std::unique_ptr<DeviceMapper> mapper, Logger log);

  /// EOPNOTSUPP for what is no whole disk of the kernel's.
  static Result<> check(const std::string& disk);
  /// Takes the disk, which no program of this host has, for the device-mapper. EBUSY; EOPNOTSUPP as check().
  Task<Result<>> claim(std::string disk, std::string volume);
  bool claimed() const { return !disk_.empty(); }

  /// The life that serves from now on. `directory` is the mount point.
  void attach(Filesystem& filesystem, Front& front, std::string directory);
  static bool knows(const nlohmann::json& request);
  Task<Result<nlohmann::json>> run(nlohmann::json request);

  /// NodeLease::on_doubt.
  void set_doubt(bool doubt);
  /// While a path is registered (PathGate): returns when no device has a request in flight. Lasts until release().
  Task<void> hold();
  void release();
  /// The life is lost: returns when nothing is on its way by any device, nor can set out.
  Task<void> lose();
  /// Returns when no command uses the lost life any more either.
  Task<void> detach();
  /// No life will come: what waits for one gets errors.
  Task<void> give_up();
  /// The mount ends in order: devices that no process has open are unmapped, the others fail. Then as detach().
  Task<void> close();
  /// Gives the disk back. When nothing of the mount uses it any more.
  Task<void> release_claim();

 private:
  /// What a device does with requests.
  enum class Use { open, held, failing };
  struct Mapped {
    MapDevice device;
    std::string file;
    bool outlasts_loss;  ///< requests wait then
    std::uint64_t size_bytes = 0;
    std::vector<MapSegment> table{};
    MapClaim claim{};
    bool claimed = true;                 ///< by the life that serves
    std::optional<Use> use = Use::open;  ///< none: it lacks its table
  };
  bool serves() const;
  Use wanted_use(const Mapped& mapped) const;
  Task<void> settle();
  Task<Result<>> settle_one(BlockNo inode);
  Task<void> go_on_all();
  Task<void> go_on(BlockNo inode);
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
  std::string volume_;  ///< what names of devices begin with
  std::map<BlockNo, Mapped> mapped_;
  FileDescriptor in_use_;
  Filesystem* filesystem_ = nullptr;  ///< null between two lives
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
