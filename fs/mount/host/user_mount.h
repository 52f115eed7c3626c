/// An unprivileged mount. The process may not call mount(2), so libfuse runs the setuid fusermount3(1), which returns
/// the /dev/fuse descriptor. This is the only use of libfuse; see protocol.h.
#pragma once

#include <memory>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"

struct fuse_session;

namespace corral {

class UserMount {
 public:
  /// `flags` are the MS_* flags of mount(2). fusermount3 drops suid and dev, and prints its errors on standard error.
  static Result<std::unique_ptr<UserMount>> mount(const std::string& source, const std::string& directory,
                                                  unsigned long flags);
  ~UserMount();
  UserMount(const UserMount&) = delete;
  UserMount& operator=(const UserMount&) = delete;

  /// The /dev/fuse descriptor of the mount.
  Result<FileDescriptor> channel() const;
  /// Detaches the mount, even with open files.
  void unmount() const;

 private:
  explicit UserMount(fuse_session* session) : session_(session) {}
  fuse_session* session_;
};

}  // namespace corral
