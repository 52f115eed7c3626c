/// Orders the automatic return of a crashed single-node mount with this host's other users of the same device.
///
/// The return has the lock exclusively during each attempt. A mount command has it shared until it has finished, and a
/// tool while it opens the device. So neither fails because of an attempt that is about to succeed, or to find that its
/// dead mount was unmounted. The lock does not protect the volume: the exclusive open does.
#pragma once

#include <string>
#include <utility>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral {

/// Children that are forked share it, and any of them can release it.
class ReturnLock {
 public:
  ReturnLock() = default;
  ReturnLock(ReturnLock&&) = default;
  ReturnLock& operator=(ReturnLock&&) = default;
  ~ReturnLock() { release(); }

  /// Blocks during another process's attempt. Takes nothing for an ordinary user, whose mounts do not return.
  static ReturnLock hold_off(const std::string& device);
  /// For an attempt. EAGAIN if somebody has the lock.
  static Result<ReturnLock> try_exclusive(const std::string& device);
  /// Continues an attempt after exec(2).
  static ReturnLock adopt(FileDescriptor file);

  int descriptor() const { return file_.get(); }
  void release();

 private:
  FileDescriptor file_;
};

}  // namespace corral
