/// The filesystem's callbacks for glock demotes and remote requests. fs/core/locks/glock_operations.h assigns them to
/// the glock types.
#pragma once

#include "fs/core/locks/glock_operations.h"

namespace corral {

class Filesystem;

class FilesystemCallbacks final : public GlockKeeper {
 public:
  explicit FilesystemCallbacks(Filesystem& filesystem) : fs_(filesystem) {}

  Task<Result<>> write_blocks(Glock& glock) override;
  Task<Result<>> write_inode(Glock& glock) override;
  Task<Result<>> write_everything(Glock& glock) override;
  Task<Result<>> write_statfs(Glock& glock) override;
  Task<void> invalidate_inode(GlockName name) override;
  Task<void> invalidate_group(GlockName name) override;
  void iopen_wanted(GlockName name) override;
  void thaw_wanted(GlockName name) override;
  void glock_failed(const Error& error) override;

 private:
  Result<> nothing_written() const;

  Filesystem& fs_;
};

}  // namespace corral
