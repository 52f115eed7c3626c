/// NVMe commands to a namespace of the kernel's: NVME_IOCTL_IO_CMD and NVME_IOCTL_ADMIN_CMD on its block device.
///
/// Not the kernel's IOC_PR ioctls: by nvme_pr_register() (drivers/nvme/host/pr.c) of most versions, 7.3.4 among them, a
/// new key of 0 does not unregister but registers 0; all versions ask for persistence through power loss, which
/// namespaces without it refuse; and from 6.3 on (nvme_status_to_pr_err()) statuses come translated, so that an I/O
/// error has the number of an unknown field. What is passed through comes back as the controller said it in all
/// versions from 5.10 to 7.3 (nvme_user_cmd() in core.c, from 5.18 in ioctl.c).
#pragma once

#include <memory>
#include <string>

#include "base/event_loop.h"
#include "base/file_descriptor.h"
#include "base/helper_threads.h"
#include "disk/nvme/nvme.h"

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
  std::shared_ptr<FileDescriptor> device_;  ///< shared with calls whose frames were destroyed
  HelperThreads helper_;
};

}  // namespace corral
