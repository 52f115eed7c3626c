#include "base/disk/nvme/nvme_passthrough.h"

#include <algorithm>
#include <cstring>
#include <vector>

#include <linux/nvme_ioctl.h>
#include <sys/ioctl.h>

namespace corral {

namespace {
/// One ioctl with all its buffers. `result` is a negative errno, or the completion's status field.
struct NvmeCall {
  nvme::Command command;
  std::vector<std::byte> data;
  int result = 0;
};

int perform(int descriptor, NvmeCall& call) {
  const int space = ioctl(descriptor, NVME_IOCTL_ID);
  if (space < 0) return -errno;
  nvme_passthru_cmd passed{};
  passed.opcode = call.command.opcode;
  passed.nsid = static_cast<__u32>(space);
  passed.addr = reinterpret_cast<std::uintptr_t>(call.data.data());
  passed.data_len = static_cast<__u32>(call.data.size());
  passed.cdw10 = call.command.cdw10;
  passed.cdw11 = call.command.cdw11;
  const int result = ioctl(descriptor, call.command.admin ? NVME_IOCTL_ADMIN_CMD : NVME_IOCTL_IO_CMD, &passed);
  return result < 0 ? -errno : result;
}

/// EINTR: the controller was reset while the command was in flight (nvme_execute_rq() in drivers/nvme/host/core.c).
/// EAGAIN: no path is available (nvme_ns_head_ioctl() in ioctl.c).
int code_of(int error) {
  if (error == EINTR || error == EAGAIN) return ECONNABORTED;
  return error == ENOTTY ? EOPNOTSUPP : error;
}
}  // namespace

bool NvmePassthrough::is_namespace(int descriptor) {
  return ioctl(descriptor, NVME_IOCTL_ID) > 0;
}

NvmePassthrough::NvmePassthrough(EventLoop& loop, FileDescriptor device, std::string name)
    : name_(std::move(name)), device_(std::make_shared<FileDescriptor>(std::move(device))), helper_(loop, 1) {}

Task<Result<nvme::Status>> NvmePassthrough::execute(nvme::Command command, std::span<std::byte> data) {
  auto call = std::make_shared<NvmeCall>();
  call->command = command;
  call->data.assign(data.begin(), data.end());
  co_await helper_.run([call, device = device_] { call->result = perform(device->get(), *call); });
  if (call->result < 0)
    co_return fail_device(code_of(-call->result), "{}: {} could not be sent: {}", name_, command.name,
                          std::strerror(-call->result));
  std::ranges::copy(call->data, data.begin());
  // The other bits are More, Do Not Retry and the retry delay.
  constexpr int kStatusBits = 0x7FF;
  co_return static_cast<nvme::Status>(call->result & kStatusBits);
}

}  // namespace corral
