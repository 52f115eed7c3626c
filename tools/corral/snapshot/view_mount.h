/// Mounts a snapshot read-only, with the filesystem and the FUSE server of any other mount.
///
/// It is a plain FUSE mount with a type of its own. The view has the UUID of the live volume, so it must stay away from
/// all that a real mount keeps on its host under that UUID, and commands must not take it for a node.
#pragma once

#include <memory>
#include <string>

#include "base/async/helper_threads.h"
#include "fs/fuse/front.h"

namespace corral {

class ViewMount {
 public:
  /// All must outlive this object.
  ViewMount(EventLoop& loop, HelperThreads& helpers, LogSink& log) : loop_(loop), helpers_(helpers), log_(log) {}

  /// Returns the canonical path of a directory that can take a view of the mount on `live`. It removes the dead view
  /// of a command that was killed. A Corral volume cannot take it, because another node could remove the directory.
  static Result<std::string> prepare_directory(const std::string& directory, const std::string& live);

  /// `live` is the mount point of the volume. unmount() must follow, also after a failure.
  Task<Result<>> mount(Device& snapshot, bool has_acls, std::string live, std::string directory);
  /// Fails if a request has failed for another reason than its arguments or permissions.
  Result<> check_served() const;
  /// Fails if the view no longer works on its directory. A command would see an empty volume there.
  Result<> check_mounted() const;
  /// Returns when the kernel has dropped the mount.
  Task<void> ended() { return front_->connection().ended(); }
  /// Processes that still use the view get errors from now on.
  Task<void> unmount();

 private:
  EventLoop& loop_;
  HelperThreads& helpers_;
  LogSink& log_;
  std::string directory_;
  dev_t number_ = 0;  ///< of the kernel's mount
  std::unique_ptr<Filesystem> filesystem_;
  std::unique_ptr<Front> front_;
};

}  // namespace corral
