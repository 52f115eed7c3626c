/// A completion callback that runs on the I/O thread and sends the FUSE reply. It saves the event loop those system
/// calls for every guest on the host.
///
/// A device need not run it. The owner therefore checks afterwards, and replies itself if necessary.
#pragma once

namespace corral {

class CompletionHook {
 public:
  virtual ~CompletionHook() = default;
  /// Called on the event loop thread just before submission, to capture everything that run() needs.
  virtual void prepare() = 0;
  /// Called on another thread after a complete transfer. It must not touch the node's state.
  virtual void run() = 0;
};

}  // namespace corral
