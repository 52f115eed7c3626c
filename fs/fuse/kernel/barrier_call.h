/// The system call behind KernelControl::lock_inode(). It takes the inode lock and sends a SETATTR, which the server
/// refuses.
///
/// utimensat(2) works everywhere, but no signal ends its wait for the lock (vfs_utimes() in fs/utimes.c). The successor
/// of a crashed process waits for that process's exit, and so must fail the request that holds the lock. From Linux
/// 6.16, chmod_common() in fs/open.c waits killably. So does chown_common(), but it adds a GETXATTR and a GETATTR under
/// the lock (ATTR_KILL_PRIV and ATTR_KILL_SUID).
///
/// A host's policy sees more of a chmod: AppArmor, TOMOYO and EVM may deny it, and common audit rules log it. So only a
/// process that has a successor uses it.
#pragma once

#include <atomic>

namespace corral {

class BarrierCall {
 public:
  explicit BarrierCall(bool should_be_killable) : uses_chmod_(should_be_killable) {}

  /// `file` may be an O_PATH descriptor. Returns an errno value, which is the server's reply if all went well.
  int make(int file);

 private:
  std::atomic<bool> uses_chmod_;
};

}  // namespace corral
