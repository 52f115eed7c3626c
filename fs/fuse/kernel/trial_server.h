/// The FUSE server of the kernel's trial (kernel_assumptions.h): a root, the file "f" and the directory "d".
///
/// It is a process of its own and holds the only descriptor of the connection, so no kill leaves a request waiting. The
/// caller steers it through shared memory, and has it send a notification by a GETXATTR, which holds no lock.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

#include "fs/fuse/kernel/protocol.h"

namespace corral {

struct TrialBoard {
  enum class Notification : std::uint8_t { file_attributes, root_attributes, pages, raise, dentry };
  static constexpr int kRefusal = EDOM;  ///< the reply to MKDIR, and to a SETATTR of times

  // The caller sets these.
  std::atomic<std::uint64_t> size = 0;
  std::atomic<char> content = 0;  ///< of every byte
  std::atomic<Notification> notification{};
  std::atomic<bool> invalidates_before_reply = false;  ///< to LOOKUP, GETATTR and SETATTR
  std::atomic<bool> refuses_walk = false;              ///< the next GETATTR gets ESTALE
  std::atomic<bool> expires_dentry = false;            ///< LOOKUP gives no lease
  std::atomic<bool> inspects_caller = false;           ///< during a GETATTR
  std::atomic<bool> sync_has_returned = false;
  std::atomic<bool> holds_append = false;  ///< the next WRITE gets its reply when this is cleared, or the caller blocks

  // The server sets these.
  std::atomic<std::uint32_t> minor = 0;
  std::array<std::atomic<std::uint32_t>, protocol::kOpcodes> requests{};
  std::atomic<bool> had_lock_owner = false;    ///< the last READ or WRITE
  std::atomic<bool> misjudged_caller = false;  ///< /proc showed it outside FUSE
  std::atomic<bool> is_notifying = false;
  std::atomic<bool> append_is_pending = false;
  std::atomic<bool> append_has_blocked_caller = false;
  std::atomic<std::uint32_t> notifier = 0;  ///< its name in /proc, once it is about to notify
  /// These stay true without /proc.
  std::atomic<bool> notifier_has_waited = true;  ///< for the directory's lock, during a MKDIR
  std::atomic<bool> sync_has_waited = true;      ///< for the reply to its write-back
};

/// Serves until the superblock is gone. `caller_stat` is the caller's /proc/self/stat, or -1.
void serve_trial(int device, int caller_stat, TrialBoard& board);

}  // namespace corral
