/// The modelled kernel's inode of one regular file: i_size, the attribute cache and the inode lock (fs/fuse/inode.c,
/// fs/fuse/dir.c). Each function names the one in Linux that it follows.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "test/sim/kernel/connection.h"
#include "test/sim/kernel/kernel_rules.h"

namespace corral::sim {

inline constexpr std::uint64_t kPageBytes = 4096;

/// struct fuse_file. Background requests refer to it too, and RELEASE is sent when the last reference goes.
struct OpenFile {
  std::uint64_t handle = 0;
  std::uint32_t flags = 0;
  bool direct = false;    ///< FOPEN_DIRECT_IO
  bool parallel = false;  ///< FOPEN_PARALLEL_DIRECT_WRITES
  bool caches = false;    ///< IOM_CACHED
  bool no_flush = false;
  bool mapped = false;
  std::uint32_t references = 1;
  bool flocked = false;  ///< ff->flock
  /// The struct file, which owns flock and OFD locks. It is freed with its last descriptor or asynchronous write, and
  /// does not wait for readahead or write-back.
  std::uint64_t address = 0;
  std::uint32_t users = 1;
  /// The model keeps these objects until the reply to the RELEASE.
  std::vector<std::shared_ptr<const void>> until_released{};
};
using FileRef = std::shared_ptr<OpenFile>;

struct KernelInode {
  /// The groups of fi->inval_mask.
  enum Stale : unsigned { kTimes = 1, kSize = 2, kMode = 4, kAll = 7 };

  KernelInode(Threads& the_threads, Connection& the_connection, const KernelRules& the_rules)
      : threads(the_threads),
        connection(the_connection),
        rules(the_rules),
        rwsem(the_threads.executor),
        no_parallel_writes(the_threads.executor) {}

  Task<Mutex::Guard> lock(Thread& thread);
  /// fuse_dio_lock(). Returns false, and holds nothing, if the write needs the lock exclusively.
  Task<bool> begin_parallel_write(Thread& thread, std::uint64_t end);
  void end_parallel_write();
  /// fuse_file_cached_io_open()
  Task<void> begin_caching(Thread& thread, OpenFile& file);
  bool is_locked() const { return rwsem.locked() || parallel_writes != 0; }
  void set_size(std::uint64_t to, std::string_view why);
  /// fuse_change_attributes_common()
  void take_attributes(const fuse_attr& attributes, std::uint64_t valid_seconds);
  /// fuse_write_update_attr()
  void note_write(std::uint64_t end);
  /// fuse_read_update_size()
  void note_short_read(std::uint64_t end, std::uint64_t version_at_request);
  /// The first part of fuse_reverse_inval_inode().
  void invalidate_attributes();
  bool must_ask_for(unsigned wanted) const { return (stale & wanted) != 0 || threads.executor.now() >= valid_until; }
  /// fuse_file_put()
  void put(const FileRef& file);

  Threads& threads;
  Connection& connection;
  const KernelRules& rules;

  std::uint64_t node = 0;
  bool present = false;     ///< in the inode cache
  std::uint32_t users = 0;  ///< what keeps it there: open files, path walks and the server's calls
  std::uint64_t lookups = 0;
  std::uint64_t size = 0;
  std::uint32_t mode = 0;
  std::uint64_t last_version = 1;  ///< fc->attr_version
  std::uint64_t version = 0;       ///< fi->attr_version
  bool size_unstable = false;      ///< FUSE_I_SIZE_UNSTABLE
  unsigned stale = kAll;
  Time valid_until{};
  Mutex rwsem;  ///< a shared holder only passes it
  /// The two signs of fi->iocachectr. The first also counts the shared holders of the inode lock.
  std::uint32_t parallel_writes = 0;
  std::uint32_t caching_files = 0;
  Signal no_parallel_writes;
};

/// Keeps the inode in the cache.
class InodeUse {
 public:
  explicit InodeUse(KernelInode& inode) : inode_(inode) { ++inode_.users; }
  ~InodeUse() { --inode_.users; }
  InodeUse(const InodeUse&) = delete;
  InodeUse& operator=(const InodeUse&) = delete;

 private:
  KernelInode& inode_;
};

}  // namespace corral::sim
