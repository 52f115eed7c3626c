#include "fence/probe_writer.h"

#include <memory>
#include <utility>
#include <vector>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/disk/dm/underlying_disks.h"
#include "base/disk/open_device.h"
#include "base/disk/scsi/sg_transport.h"
#include "base/first_line.h"

namespace corral {

namespace {
using ProbePaths = std::vector<std::shared_ptr<SgTransport>>;

/// A unit attention means that the command was not executed.
Task<Result<>> write_by_sg_io(SgTransport& path, std::uint64_t offset_bytes, WriteSpan sector) {
  constexpr int kMostAttentions = 64;
  const auto bytes = static_cast<std::uint32_t>(sector.size());
  std::vector<std::byte> data(sector.begin(), sector.end());
  for (int attentions = 0;; ++attentions) {
    CO_TRY(const scsi::Outcome outcome,
           co_await path.execute(scsi::write(offset_bytes / bytes, 1, bytes, false), data));
    if (outcome.status == scsi::Status::good) co_return Result<>{};
    if (outcome.sense.key != scsi::kUnitAttention || attentions == kMostAttentions)
      co_return fail_device(scsi::error_code(outcome), "WRITE(16) failed: {}", scsi::describe(outcome));
  }
}

/// A path may be in standby, so the first one that executes the write or reports a conflict counts.
Task<Result<>> write_over_any(ProbePaths paths, std::uint64_t offset_bytes, WriteSpan sector) {
  Result<> written;
  for (const auto& path : paths) {
    written = co_await write_by_sg_io(*path, offset_bytes, sector);
    if (written || written.error().code() == EBADE) break;
  }
  co_return written;
}
}  // namespace

/// A SCSI disk's directory lies below those of its SCSI host and of the adapter, if there is one. The transport class
/// proves nothing: Hyper-V's virtual adapter is a Fibre Channel host too (drivers/scsi/storvsc_drv.c).
bool leads_straight_to_storage(const std::string& disk, const std::filesystem::path& sys) {
  std::error_code ignored;
  for (std::filesystem::path above = std::filesystem::canonical(sys / "block" / disk, ignored);
       above.has_relative_path(); above = above.parent_path()) {
    const std::string adapter = std::filesystem::read_symlink(above / "driver", ignored).filename();
    if (adapter == "lpfc" || adapter == "qla2xxx" ||
        first_line(sys / "class/scsi_host" / above.filename() / "proc_name") == "iscsi_tcp")
      return true;
  }
  return false;
}

WriteSector probe_writer_for(EventLoop& loop, Device& device) {
  if (!names_path(device.name())) return direct_writer(device);
  struct stat status{};
  if (stat(device.name().c_str(), &status) != 0 || !S_ISBLK(status.st_mode) || is_part_of_disks(status.st_rdev))
    return {};
  ProbePaths paths;
  for (const UnderlyingDisk& disk : disks_under(device.name())) {
    for (const std::string& path : disk.paths) {
      // A command to a path that is blocked would wait until the transport gives up.
      if (!leads_straight_to_storage(path) || first_line("/sys/block/" + path + "/device/state") != "running") continue;
      FileDescriptor opened(open(("/dev/" + path).c_str(), O_RDONLY | O_CLOEXEC));
      if (opened) paths.push_back(std::make_shared<SgTransport>(loop, std::move(opened), "/dev/" + path));
    }
  }
  if (paths.empty()) return {};
  return [paths](std::uint64_t offset, WriteSpan sector) { return write_over_any(paths, offset, sector); };
}

}  // namespace corral
