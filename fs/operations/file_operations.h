/// Operations on open files and their contents.
///
/// On a cluster mount a file that is open for writing here is opened and read under the exclusive glock. An application
/// can dirty a mapped page without a request, and a node of protocol version 4 learns of such pages only by requesting
/// that glock (docs/COHERENCE.md).
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <span>

#include "base/result.h"
#include "base/task.h"
#include "fs/inode.h"
#include "fs/operations/attribute_operations.h"
#include "fs/operations/kernel_inodes.h"
#include "fs/operations/types.h"

namespace corral {

class FileOperations {
 public:
  FileOperations(Filesystem& filesystem, KernelInodes& inodes, AttributeOperations& attributes)
      : fs_(filesystem), inodes_(inodes), attributes_(attributes) {}

  struct OpenedFile {
    bool access_is_due = false;  ///< the first read will move the access time
    std::uint64_t size_bytes = 0;
    WallTime changed_at{};
  };
  /// Counts an open file; release() gives it back. EROFS and EPERM (immutable, append-only) as open(2) says; `flags`
  /// are O_*.
  Task<Result<OpenedFile>> open(BlockNo inode, int flags);
  /// `flags` as given to open().
  void release(BlockNo inode, int flags);
  /// Gives an open file a stamp until its last release(), and makes it stable (fs/file_stamps.h).
  Task<Result<>> stamp(BlockNo inode);
  /// Before release(). If that is the last one the stamp goes, where no other node must be waited for. One that stays
  /// costs the file's next user a commit.
  Task<void> unstamp(BlockNo inode);
  /// Before a process is told that it has a lock on the file: takes another node's stamp away.
  Task<void> note_lock(BlockNo inode);

  Task<Result<std::size_t>> read(BlockNo inode, std::uint64_t offset, std::span<std::byte> out);
  /// The same for O_DIRECT, beside other direct reads and writes. `leaves_a_time`: it sets the access time if due.
  Task<Result<std::size_t>> read_directly(BlockNo inode, Transfer transfer, bool leaves_a_time);
  /// What write() is to know of its caller, and tells it, while the file is locked.
  class Writer {
   public:
    virtual ~Writer() = default;
    /// Asked of a write with O_APPEND to a file of this size. True: it goes to its offset (RWF_NOAPPEND).
    virtual bool keeps_offset(std::uint64_t size) = 0;
    /// The bytes are in the file now, though not yet stable.
    virtual void written(std::uint64_t offset, std::size_t bytes, std::uint64_t size_before) = 0;
  };
  /// `flags`: O_APPEND (the offset is ignored), O_DIRECT, O_SYNC, O_DSYNC of the open file. `write_back`: the kernel's
  /// page cache writes (no times, no suid change). `kill_set_ids`: FUSE_WRITE_KILL_SUIDGID. `from_pages`: what was
  /// stored to pages before, which nothing that came since makes wrong; all else is refused where the file has become
  /// immutable. It does not make the file longer: what lies behind the end is passed over.
  struct WriteHow {
    int flags = 0;
    bool from_pages = false;
    bool write_back = false;
    bool kill_set_ids = false;
    std::function<Caller()> caller = {};  ///< whose groups decide about setgid; asked only of a file with that bit
    Writer* writer = nullptr;
    CompletionHook* completion_hook = nullptr;  ///< may run when all is written, and nothing is left to do
  };
  Task<Result<std::size_t>> write(BlockNo inode, std::uint64_t offset, std::span<const std::byte> data, WriteHow how);
  Task<Result<>> fsync(BlockNo inode, bool data_only);
  /// Of a directory: with its names all that was changed before becomes stable, so that what was written to files in it
  /// is not missing where their names are there.
  Task<Result<>> fsync_directory(BlockNo inode);
  /// Set-id bits stay: the kernel asks for their removal by itself (AttributeOperations::set), here and for
  /// copy_range().
  Task<Result<>> fallocate(BlockNo inode, int mode, std::uint64_t offset, std::uint64_t length);
  Task<Result<std::uint64_t>> seek(BlockNo inode, std::uint64_t offset, int whence);
  Task<Result<std::size_t>> copy_range(BlockNo from, std::uint64_t from_offset, BlockNo to, std::uint64_t to_offset,
                                       std::size_t length);

 private:
  Task<Result<LockedInode>> lock_to_read_data(BlockNo inode);
  Task<Result<>> lock_and_stamp(BlockNo inode);
  struct Write;
  Task<Result<std::optional<std::size_t>>> write_beside_others(BlockNo inode, Write& write);
  Task<Result<std::size_t>> write_alone(BlockNo inode, Write& write);

  Filesystem& fs_;
  KernelInodes& inodes_;
  AttributeOperations& attributes_;
};

}  // namespace corral
