/// Sends NVMe commands to a kernel block device with NVME_IOCTL_IO_CMD and NVME_IOCTL_ADMIN_CMD.
///
/// The IOC_PR ioctls are unsuitable. In most kernels, including 7.3.4, nvme_pr_register() (drivers/nvme/host/pr.c)
/// registers a new key of 0 instead of unregistering. All versions request persistence through power loss, which some
/// namespaces refuse. From 6.3 on, nvme_status_to_pr_err() maps an I/O error to the same number as an invalid field.
/// Passthrough returns the controller's status unchanged in all versions from 5.10 to 7.3 (nvme_user_cmd() in core.c,
/// or in ioctl.c from 5.18).
#pragma once

#include <memory>
#include <string>

#include "base/async/event_loop.h"
#include "base/async/helper_threads.h"
#include "base/disk/nvme/nvme.h"
#include "base/file_descriptor.h"

namespace corral {

class NvmePassthrough final : public nvme::Transport {
 public:
  /// Whether the open block device is an NVMe namespace.
  static bool is_namespace(int descriptor);

  NvmePassthrough(EventLoop& loop, FileDescriptor device, std::string name);

  const std::string& name() const override { return name_; }
  Task<Result<nvme::Status>> execute(nvme::Command command, std::span<std::byte> data) override;

 private:
  std::string name_;
  std::shared_ptr<FileDescriptor> device_;  ///< shared with calls whose coroutines were destroyed
  HelperThreads helper_;
};

}  // namespace corral
