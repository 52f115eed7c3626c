/// Looks at the pages of a file in the page cache, from a companion process.
///
/// mincore(2) needs a mapping, and unmapping a FUSE file waits for the write-back of its dirty pages while it holds the
/// process's mmap_lock (fuse_vma_close()). In the server that would block the next allocation of the thread that must
/// reply to those WRITEs. So the companion forks a child for each look, unless cachestat(2) shows that no page is
/// there.
#pragma once

#include <atomic>
#include <cstdint>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

class PageProbe {
 public:
  PageProbe();
  PageProbe(const PageProbe&) = delete;
  PageProbe& operator=(const PageProbe&) = delete;
  ~PageProbe();

  /// Forks the companion. It exits when this object is destroyed, or with this process. After a failure this may be
  /// called again. Until it has succeeded, a call that needs the companion fails with ECHILD.
  Result<> start();
  /// The threads that look need this descriptor. It exists before start().
  int descriptor() const { return socket_.get(); }
  /// Whether the page at `offset` is up to date. With `drop_first`, POSIX_FADV_DONTNEED is tried before, and a page
  /// that another process has mapped counts as gone. It may block until the file's dirty pages are written back, on any
  /// thread.
  Result<bool> look(int file, std::uint64_t offset, bool drop_first) const;
  /// See KernelControl::drop_unused().
  Result<KernelControl::PagesLeft> drop_unused(int file, ByteRange range) const;
  /// The same without a mapping, for KernelControl::Target::direct. It needs has_cachestat().
  static KernelControl::PagesLeft drop_and_count(int file, ByteRange range);
  static bool has_cachestat();

 private:
  FileDescriptor socket_;
  FileDescriptor companion_socket_;  ///< until start()
  std::atomic<pid_t> companion_ = 0;
};

}  // namespace corral
