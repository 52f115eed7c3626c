/// Ends the kernel's side of a mount whose process was killed, where the kernel does not do so by itself.
///
/// It does when the last descriptor of /dev/fuse is closed. But a thread that is in the kernel for something that only
/// this process' answers bring about (a page that a READ keeps locked, the end of an unmounting) cannot be killed and
/// keeps the descriptor open: the process would stay, and programs that use the mount would wait for ever. So a second
/// process, which does nothing else, is told of the death by the kernel, and aborts the connection. It also has the
/// devices fail that the process had made of files (mapped_files.h). It has a session of its own.
#pragma once

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "mount/kernel_mount.h"

namespace corral {

class AbortGuard {
 public:
  /// Starts the second process. To be called by the process' first thread, before there are others: that one's end is
  /// what the guard is told of. Without a guard, where it cannot be started, all works but what is said above.
  AbortGuard();
  /// The process ends in order, and so does the guard.
  ~AbortGuard();
  AbortGuard(const AbortGuard&) = delete;
  AbortGuard& operator=(const AbortGuard&) = delete;

  /// The mount to be ended.
  void watch(KernelMount::DeviceNumber mount) const;

 private:
  FileDescriptor told_;  ///< the guard ends when it is closed
  pid_t guard_ = -1;
};

}  // namespace corral
