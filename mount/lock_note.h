/// A file in /run/corral/locks that lists the files on which processes have locks through a mount. It outlasts the
/// mount's process, so that the next mount finds the processes that go on as if they had their locks (lock_holders.h).
///
/// The note is mapped into memory: keeping it current costs a store and no system call, and SIGKILL loses nothing.
/// While the locks hold, the mount has a lock on the note itself. A note without one is void.
///
/// It is named after the device number of the mount's files. The kernel gives that number to another mount only when no
/// file of this one is open any more, so a mount may remove the note that it finds under its number.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/file_descriptor.h"
#include "base/log.h"
#include "base/result.h"
#include "fuse/requests/held_file_locks.h"
#include "mount/kernel_mount.h"

namespace corral {

struct NotedMount {
  KernelMount::DeviceNumber number;
  std::string volume;  ///< its UUID
  std::string device;
};

/// A mount that cannot keep its note is better than none: that is only a line in the log. One thread.
class LockNote final : public LockedFilesWatcher {
 public:
  explicit LockNote(Logger log) : log_(std::move(log)) {}
  /// The note stays if it lists a file: the mount ends under the feet of its users.
  ~LockNote() override;
  LockNote(const LockNote&) = delete;
  LockNote& operator=(const LockNote&) = delete;

  /// For every new mount, also one that keeps no note.
  static void remove_earlier(KernelMount::DeviceNumber number);
  /// Before the first lock.
  void begin(const NotedMount& mount);
  /// Whether a life serves, whose locks hold.
  void set_valid(bool valid);

  void locked(BlockNo inode) override;
  void unlocked(BlockNo inode) override;

 private:
  Result<> create(const NotedMount& mount);
  Result<> grow();
  void complain(const Error& error);

  Logger log_;
  std::string path_;
  FileDescriptor file_;
  std::span<std::uint64_t> words_;                         ///< the whole file: its head, then inode numbers and zeros
  std::unordered_map<std::uint64_t, std::size_t> places_;  ///< in words_, by inode number
  std::vector<std::size_t> free_places_;
  bool complained_ = false;
};

struct VoidLocks {
  NotedMount mount;
  std::vector<std::uint64_t> inodes;
};

/// Of this host's mounts that have ended, or have lost their life, with files locked.
std::vector<VoidLocks> read_void_locks();

}  // namespace corral
