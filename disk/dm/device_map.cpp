#include "disk/dm/device_map.h"

#include <algorithm>
#include <cstddef>
#include <cstring>

#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <sys/ioctl.h>
#include <sys/sysmacros.h>

#include "base/file_descriptor.h"

namespace corral {

namespace {
constexpr const char* kMapperControl = "/dev/mapper/control";
constexpr std::size_t kFirstBytes = 16 << 10;
constexpr std::size_t kMostBytes = 16 << 20;

/// Where the description of the next target begins is told from the first one's beginning (retrieve_status() in
/// drivers/md/dm-ioctl.c).
Result<std::vector<std::string>> decode(std::span<const std::byte> answer) {
  dm_ioctl head{};
  std::memcpy(&head, answer.data(), sizeof(head));
  std::vector<std::string> types;
  std::size_t next = 0;
  for (std::uint32_t i = 0; i < head.target_count; ++i) {
    dm_target_spec target{};
    if (head.data_start > answer.size() || answer.size() - head.data_start < next + sizeof(target))
      return fail(EPROTO, "the device mapper's answer is cut off");
    std::memcpy(&target, answer.data() + head.data_start + next, sizeof(target));
    types.emplace_back(target.target_type, strnlen(target.target_type, sizeof(target.target_type)));
    next = target.next;
  }
  return types;
}
}  // namespace

Result<std::vector<std::string>> map_target_types(dev_t device) {
  const FileDescriptor control(open(kMapperControl, O_RDWR | O_CLOEXEC));
  if (!control) return fail(errno, "{}: {}", kMapperControl, std::strerror(errno));
  for (std::size_t room = kFirstBytes; room <= kMostBytes; room *= 4) {
    std::vector<std::byte> data(room);
    dm_ioctl ask{};
    // The kernel takes what programs of the same major version ask for (check_version()).
    ask.version[0] = DM_VERSION_MAJOR;
    ask.data_size = static_cast<__u32>(room);
    ask.data_start = sizeof(ask);
    ask.flags = DM_STATUS_TABLE_FLAG | DM_NOFLUSH_FLAG;
    ask.dev = device;
    std::memcpy(data.data(), &ask, sizeof(ask));
    if (ioctl(control.get(), DM_TABLE_STATUS, data.data()) != 0)
      return fail(errno, "the device mapper does not tell of device {}:{}: {}", major(device), minor(device),
                  std::strerror(errno));
    std::memcpy(&ask, data.data(), sizeof(ask));
    if ((ask.flags & DM_BUFFER_FULL_FLAG) == 0) return decode(data);
  }
  return fail(E2BIG, "device {}:{} consists of too many segments", major(device), minor(device));
}

}  // namespace corral
