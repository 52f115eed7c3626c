/// What follows a transfer at once, on the thread that has seen it complete: the answer to the kernel's request. The
/// loop's thread would else have to make the system calls for every guest of a host.
///
/// A device need not run it. So its owner looks afterwards whether it has run, and does the same itself if not.
#pragma once

namespace corral {

class Sequel {
 public:
  virtual ~Sequel() = default;
  /// On the loop's thread, right before the transfer sets out: takes note of all that run() has to know.
  virtual void prepare() = 0;
  /// On another thread, when all bytes were moved. Touches nothing of the node's state.
  virtual void run() = 0;
};

}  // namespace corral
