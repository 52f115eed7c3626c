/// What a mount of a volume and the view of a snapshot both tell the kernel.
#pragma once

#include <string>
#include <string_view>

#include <fmt/format.h>

namespace corral {

/// For mount(2). All users get access, and the kernel checks their permissions.
inline std::string fuse_mount_options(int fuse_device) {
  return fmt::format("fd={},rootmode=40000,user_id=0,group_id=0,default_permissions,allow_other", fuse_device);
}

/// For read_ahead_kb in sysfs: the readahead of a sequential reader, in requests of kMaxFuseTransferBytes.
inline constexpr std::string_view kReadAheadKibibytes = "4096";

}  // namespace corral
