/// A model of what Linux does between the system calls on one regular file and the FUSE server (fs/fuse/file.c,
/// fs/fuse/dir.c), as it was read in the versions of kernel_rules.h. Each function names the one that it follows.
///
/// The file has one dentry, which only expires. The model leaves out extended attributes, large folios, transfers
/// above max_write, and short writes. A signal ends no wait for the inode lock or for a page.
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <string>

#include "test/sim/kernel/address_space.h"

namespace corral::sim {

class ModelKernel {
 public:
  static constexpr std::string_view kFileName = "file";

  ModelKernel(Executor& executor, Trace& trace, std::string host, Random random, const KernelRules& rules);

  Task<Result<>> mount(Thread& thread);
  /// Sends DESTROY once nothing uses the inode.
  Task<void> unmount();
  /// The descriptors that the server keeps between its own calls refer to this, and delay DESTROY.
  const std::shared_ptr<void> superblock = std::make_shared<char>();
  bool server_keeps_descriptors() const { return superblock.use_count() > 1; }

  Task<Result<FileRef>> open(Thread& thread, std::uint32_t flags);
  /// OPEN without a path walk.
  Task<Result<FileRef>> open_inode(Thread& thread, std::uint32_t flags);
  /// munmap(2) and close(2)
  Task<Result<>> close(Thread& thread, FileRef file);
  /// fput()
  void put_file(const FileRef& file);

  struct Transfer {
    std::uint64_t offset = 0;
    bool asynchronous = false;  ///< io_submit(2), and the wait for its event
    bool appends = false;       ///< RWF_APPEND
    /// Called where an asynchronous write returns -EIOCBQUEUED to its submitter.
    std::function<void()> on_queued{};
  };
  Task<Result<std::string>> read(Thread& thread, FileRef file, Transfer how, std::size_t length);
  Task<Result<std::string>> splice(Thread& thread, FileRef file, std::uint64_t offset, std::size_t length);
  /// Returns the file position afterwards.
  Task<Result<std::uint64_t>> write(Thread& thread, FileRef file, Transfer how, std::string bytes);
  /// By path if there is no file.
  Task<Result<>> truncate(Thread& thread, FileRef file, std::uint64_t size);
  Task<Result<>> fallocate(Thread& thread, FileRef file, std::uint32_t mode, ByteRange range);
  /// Within the file. Returns the number of bytes copied.
  Task<Result<std::uint64_t>> copy_range(Thread& thread, FileRef from, FileRef to, ByteRange range,
                                         std::uint64_t offset);
  Task<Result<>> fsync(Thread& thread, FileRef file);
  Task<Result<>> chmod(Thread& thread, std::uint32_t mode);
  Task<Result<>> link(Thread& thread, std::string name);
  enum class LockKind { fcntl, ofd, flock };
  struct Lock {
    LockKind kind = LockKind::fcntl;
    std::uint32_t type = 0;  ///< F_RDLCK, F_WRLCK or F_UNLCK
    ByteRange range{};
    bool waits = true;
  };
  Task<Result<>> set_lock(Thread& thread, FileRef file, Lock lock);

  /// These return the size.
  Task<Result<std::uint64_t>> stat(Thread& thread);
  Task<Result<std::uint64_t>> fstat(Thread& thread);
  Task<Result<std::uint64_t>> seek_end(Thread& thread, FileRef file);
  Task<Result<std::uint64_t>> seek_data(Thread& thread, FileRef file, std::uint64_t offset);

  bool can_map_shared(const OpenFile& file) const { return !file.direct || rules.maps_direct_handles; }
  /// mmap(2), shared if it can be. The mapping lasts until close().
  Task<void> map(Thread& thread, FileRef file);
  /// The inode leaves the cache if nothing uses it.
  void evict_inode();

  /// fuse_do_getattr(). Returns the size in the reply.
  Task<Result<std::uint64_t>> get_attributes(Thread& thread, FileRef file);
  /// notify_change() and fuse_do_setattr()
  Task<Result<>> set_attributes(Thread& thread, fuse_setattr_in in);
  std::string describe() const;

  const KernelRules rules;
  Threads threads;
  Connection connection;
  KernelInode inode;
  AddressSpace pages;
  Mutex directory_lock;
  /// The node IDs that calls on other names hold, once for each lookup (model_directory.h).
  std::multiset<std::uint64_t> other_inodes;

 private:
  /// A direct transfer that has been submitted.
  using Pending = std::shared_ptr<Completion<Connection::Reply>>;

  /// The inode lock of a write, in one of its two modes.
  struct WriteLock {
    struct EndParallel {
      void operator()(KernelInode* locked) const { locked->end_parallel_write(); }
    };
    Mutex::Guard exclusive;
    std::unique_ptr<KernelInode, EndParallel> shared;
  };

  Task<Result<Connection::Reply>> ask(Thread& thread, std::uint32_t opcode, std::string arguments);
  Task<Result<>> walk_path(Thread& thread);
  Task<void> take_entry(Thread& thread, fuse_entry_out entry, std::uint64_t version);
  Task<void> change_attributes(Thread& thread, fuse_attr attributes, std::uint64_t valid_seconds,
                               std::uint64_t version);
  Task<Result<std::uint64_t>> update_attributes(Thread& thread, FileRef file, unsigned wanted);

  Task<Result<>> set_attributes_locked(Thread& thread, fuse_setattr_in in);
  Task<Result<std::uint64_t>> copy_on_server(Thread& thread, FileRef from, FileRef to, ByteRange range,
                                             std::uint64_t offset);

  bool goes_through_direct_io(const OpenFile& file, const Transfer& how) const;
  Task<Pending> submit_direct(Thread& thread, FileRef file, ByteRange range, std::string bytes, bool background);
  Task<Result<Connection::Reply>> await_direct(Thread& thread, Pending pending);
  Task<Result<std::string>> read_directly(Thread& thread, FileRef file, Transfer how, std::size_t length);
  Task<Result<>> write_directly(Thread& thread, FileRef file, Transfer how, std::string bytes, WriteLock lock);
  Task<void> undo_direct_write(Thread& thread, FileRef file, bool truncates);
  Task<Result<>> write_through_pages(Thread& thread, FileRef file, std::uint64_t offset, std::string bytes);

  Time dentry_valid_until_{};
};

}  // namespace corral::sim
