/// The one scanner of /proc. A search for the users of a filesystem often runs because that filesystem hangs, and a
/// plain walk over /proc can then hang in three ways:
///
/// - A reader holds references to other processes' mounts (mounts_open_common() in fs/proc_namespace.c). If a container
///   exits meanwhile, the reader may drop the last one, and then unmounts that filesystem (mntput_no_expire() in
///   fs/namespace.c), which waits for its disk. So scan_processes() repeats a sleeping scan on another thread.
/// - With an audit rule loaded, following a link sends a GETXATTR to a FUSE server, even with O_PATH or
///   AT_STATX_DONT_SYNC (audit_copy_inode() in kernel/auditsc.c). So ScannedProcess::file_on() first rules out other
///   filesystems with fdinfo and the link's text, which send nothing.
/// - The links and `maps` of a process wait for its exec(2), which may wait for a filesystem (process_state.h). The
///   functions that read them say so, and a caller with a deadline asks is_in_exec() first.
#pragma once

#include <cstdint>
#include <filesystem>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <type_traits>
#include <vector>

#include <sys/types.h>

#include "base/mount_table.h"

namespace corral {

/// The PIDs of all processes. The listing itself never waits.
std::vector<pid_t> list_processes(const std::filesystem::path& proc = "/proc");
/// The start time in clock ticks, which detects PID reuse. It is empty if there is no such process. This may wait for
/// the process's exec(2).
std::string start_time_of(pid_t process);

class ProcessScan;

/// A process or a thread during one scan. Once it has exited, it shows nothing. A *link* is "cwd", "root", "exe",
/// "ns/NAME" or "fd/N".
class ScannedProcess {
 public:
  struct Descriptor {
    unsigned flags = 0;  ///< as for open(2)
    std::uint64_t mount = 0;
    std::uint64_t inode = 0;  ///< 0 before Linux 5.14
  };
  struct File {
    mode_t type = 0;  ///< the S_IFMT bits
    std::uint64_t inode = 0;
    std::uint64_t mount = 0;
  };
  struct Mapping {
    dev_t device = 0;
    std::uint64_t inode = 0;
    std::string path;
    bool writes_file = false;  ///< shared and writable
  };

  pid_t id() const { return id_; }
  /// The command name.
  std::string name() const;
  /// Its directory in /proc. After pthread_exit() in the main thread, this is that of another thread.
  const std::filesystem::path& directory() const { return directory_; }
  bool is_in_exec() const { return is_in_exec_; }
  /// True once it has released its memory, and for a kernel thread.
  bool is_exiting() const;
  /// A thread may have a root directory and a mount namespace of its own (unshare(2)).
  std::vector<ScannedProcess> threads() const;

  /// The mounts of its namespace below its root directory. A detached mount is in no table.
  const std::vector<MountEntry>& mounts() const;
  /// Whether mounts() has the filesystem with this st_dev.
  bool has_mounted(dev_t device) const;
  /// The links of its open files.
  std::vector<std::string> descriptors() const;
  Descriptor descriptor(const std::string& link) const;

  /// Waits for an exec(2).
  std::string text_of(const std::string& link) const;
  /// The file behind the link, if it is on the filesystem with this st_dev, even on a dead or detached mount. That
  /// filesystem may get audit's request. Waits for an exec(2).
  std::optional<File> file_on(dev_t device, const std::string& link) const;
  /// The mapped files. Waits for an exec(2).
  std::vector<Mapping> mappings() const;

 private:
  friend class ProcessScan;
  ScannedProcess(ProcessScan& scan, pid_t id, std::filesystem::path directory);
  bool is_on_other_mount(std::uint64_t mount, dev_t device) const;
  bool is_below_other_fuse_mount(const std::string& path, dev_t device) const;

  ProcessScan* scan_;
  pid_t id_;
  std::filesystem::path directory_;
  bool has_memory_ = false;
  bool is_in_exec_ = false;
  mutable std::shared_ptr<const std::vector<MountEntry>> mounts_;
};

/// Only scan_processes() makes one. It reads each distinct mount table once.
class ProcessScan {
 public:
  ScannedProcess process(pid_t id);
  /// Visits the processes of one listing. It misses a child that is forked after the listing.
  void for_each(const std::function<void(const ScannedProcess&)>& visit);

 private:
  friend class ScannedProcess;
  friend std::shared_ptr<void> run_scan(const std::function<std::shared_ptr<void>(ProcessScan&)>& search,
                                        const std::filesystem::path& proc);
  explicit ProcessScan(std::filesystem::path proc) : proc_(std::move(proc)) {}

  std::filesystem::path proc_;
  /// By mount namespace and root directory.
  std::map<std::string, std::shared_ptr<const std::vector<MountEntry>>> tables_;
};

/// The untyped form of scan_processes().
std::shared_ptr<void> run_scan(const std::function<std::shared_ptr<void>(ProcessScan&)>& search,
                               const std::filesystem::path& proc);

/// Calls `search` with a ProcessScan on another thread, and on one more whenever the newest sleeps for long. Returns
/// the first result. `search` must change nothing and own all that it touches, because copies of it may outlast this
/// call. This blocks, so do not call it on an event loop's thread.
template <typename Search>
auto scan_processes(Search search, const std::filesystem::path& proc = "/proc") {
  using Found = std::invoke_result_t<const Search&, ProcessScan&>;
  const auto untyped = [search = std::move(search)](ProcessScan& scan) -> std::shared_ptr<void> {
    return std::make_shared<Found>(search(scan));
  };
  return Found(std::move(*std::static_pointer_cast<Found>(run_scan(untyped, proc))));
}

struct NamedProcess {
  pid_t process = 0;
  std::string name;  ///< the command name
};

/// Scans for the processes that match. The rules for `matches` are those for the search of scan_processes().
std::vector<NamedProcess> find_processes(std::function<bool(const ScannedProcess&)> matches);

}  // namespace corral
