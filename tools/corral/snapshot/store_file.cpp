#include "tools/corral/snapshot/store_file.h"

#include <algorithm>
#include <cstring>

#include <sys/statvfs.h>

#include "fs/snapshot/old_data.h"
#include "tools/corral/byte_size.h"
#include "tools/corral/mounts.h"

namespace corral {

namespace {
constexpr std::uint64_t kLeastStoreBytes = std::uint64_t{1} << 20;
}  // namespace

Result<StoreFile> create_store_file(const std::string& directory, std::optional<std::uint64_t> limit_bytes) {
  constexpr std::uint64_t kMost = snapshot::OldData::kMostSavedBytes;
  if (limit_bytes && (*limit_bytes < kLeastStoreBytes || *limit_bytes > kMost))
    return fail(EINVAL, "--store-size must be from {} to {}, with a unit such as 20G", describe_bytes(kLeastStoreBytes),
                describe_bytes(kMost));
  const auto refuse = [&directory](int code, std::string_view why) {
    return fail(code, "{} cannot hold the store: {}; choose a local directory with --store", directory, why);
  };
  // Writers would wait for themselves.
  if (mount_containing(directory)) return refuse(EINVAL, "it is on a Corral volume");
  struct statvfs space{};
  if (statvfs(directory.c_str(), &space) != 0) return refuse(errno, std::strerror(errno));
  const std::uint64_t free_bytes = std::uint64_t{space.f_bavail} * space.f_frsize;
  const std::uint64_t limit = limit_bytes.value_or(std::clamp(free_bytes / 2, kLeastStoreBytes, kMost));
  if (limit > free_bytes)
    return refuse(ENOSPC, fmt::format("it has {} free, and the store may need {}", describe_bytes(free_bytes),
                                      describe_bytes(limit)));
  FileDescriptor file(open(directory.c_str(), O_TMPFILE | O_EXCL | O_RDWR | O_CLOEXEC, 0600));
  if (!file) return refuse(errno, std::strerror(errno));
  return StoreFile{std::move(file), limit};
}

}  // namespace corral
