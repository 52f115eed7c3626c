#include "base/disk/dm/mapped_writers.h"

#include <memory>
#include <set>

#include <fmt/ranges.h>
#include <unistd.h>

#include "base/async/helper_threads.h"
#include "base/disk/dm/device_mapper.h"
#include "base/first_line.h"

namespace corral {

namespace {
/// Adds the device's partitions and holders, and theirs. The kernel links a holder when a table that uses the device is
/// loaded, and unlinks it when that table is destroyed (open_table_device() in drivers/md/dm.c).
Result<> add_devices_above(const std::filesystem::path& device, std::set<std::filesystem::path>& above) {
  for (const bool holders : {false, true}) {
    const std::filesystem::path directory = holders ? device / "holders" : device;
    std::error_code error;
    for (std::filesystem::directory_iterator at(directory, error), end; !error && at != end; at.increment(error)) {
      std::error_code gone;
      if (!holders && !std::filesystem::exists(at->path() / "partition", gone)) continue;
      const std::filesystem::path found = std::filesystem::canonical(at->path(), gone);
      if (!gone && above.insert(found).second) TRY_VOID(add_devices_above(found, above));
    }
    if (error && error != std::errc::no_such_file_or_directory)
      return fail(error.value(), "{}: {}", directory.string(), error.message());
  }
  return {};
}
}  // namespace

/// "suspended" is set only when the in-flight I/O has completed (__dm_suspend() in drivers/md/dm.c).
Result<std::vector<std::string>> mapped_writers(const std::filesystem::path& disk, const std::string& own_identity) {
  std::set<std::filesystem::path> above;
  TRY_VOID(add_devices_above(disk, above));
  std::vector<std::string> writers;
  for (const std::filesystem::path& device : above) {
    const std::string identity = first_line(device / "dm/uuid");
    if (!identity.starts_with(kMapIdentityPrefix) || identity.starts_with(own_identity)) continue;
    if (first_line(device / "ro") != "1" && first_line(device / "dm/suspended") != "1")
      writers.push_back(first_line(device / "dm/name"));
  }
  return writers;
}

Task<Result<>> stop_mapped_writers(EventLoop& loop, std::filesystem::path disk) {
  const std::string own = own_map_identity();
  CO_TRY(const std::vector<std::string> before, mapped_writers(disk, own));
  if (before.empty()) co_return Result<>{};
  const auto stopped = std::make_shared<Result<>>();
  HelperThreads helper(loop, 1);
  co_await helper.run([stopped] { *stopped = fail_left_over_maps(*kernel_device_mapper()); });
  CO_TRY_VOID(*stopped);
  CO_TRY(const std::vector<std::string> after, mapped_writers(disk, own));
  if (after.empty()) co_return Result<>{};
  co_return fail_device(EAGAIN,
                        "mapped files of a dead mount can still write to the disk: {}; if that lasts, run "
                        "dmsetup remove --force on them",
                        fmt::join(after, ", "));
}

}  // namespace corral
