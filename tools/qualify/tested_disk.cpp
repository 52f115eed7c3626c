#include "tools/qualify/tested_disk.h"

#include <algorithm>
#include <cstring>
#include <filesystem>
#include <utility>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/disk/iscsi/iscsi_device.h"
#include "base/disk/multipath/kernel_paths.h"
#include "base/disk/open_device.h"
#include "base/disk/scsi/sg_transport.h"
#include "base/first_line.h"
#include "base/memory/aligned_buffer.h"
#include "base/random.h"

namespace corral::qualify {

namespace {
/// Passes commands on. It logs the replies of the kernel's disks; an iSCSI session reports its own.
class LoggedTransport final : public scsi::Transport {
 public:
  explicit LoggedTransport(scsi::Transport& session) : transport_(session) {}
  LoggedTransport(std::unique_ptr<scsi::Transport> disk, SenseLog& log)
      : transport_(*disk), owned_(std::move(disk)), log_(&log) {}

  const std::string& name() const override { return transport_.name(); }
  Task<Result<>> reset_logical_unit() override { return transport_.reset_logical_unit(); }
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override {
    Result<scsi::Outcome> outcome = co_await transport_.execute(command, data);
    if (outcome && log_ != nullptr) log_->add(command, *outcome);
    co_return outcome;
  }

 private:
  scsi::Transport& transport_;
  std::unique_ptr<scsi::Transport> owned_;
  SenseLog* log_ = nullptr;
};

std::string kernel_name_of(const std::string& device) {
  struct stat status{};
  if (!names_path(device) || stat(device.c_str(), &status) != 0 || !S_ISBLK(status.st_mode)) return {};
  std::error_code ignored;
  const std::string link = fmt::format("/sys/dev/block/{}:{}", major(status.st_rdev), minor(status.st_rdev));
  return std::filesystem::canonical(link, ignored).filename();
}

AlignedBuffer pattern_of(std::uint64_t bytes, std::uint64_t seed) {
  AlignedBuffer buffer(bytes);
  Random random(seed);
  for (std::size_t at = 0; seed != 0 && at < bytes; at += sizeof(std::uint64_t)) {
    const std::uint64_t word = random.next();
    std::memcpy(buffer.data() + at, &word, sizeof(word));
  }
  return buffer;
}
}  // namespace

void SenseLog::add(const scsi::Command& command, const scsi::Outcome& outcome) {
  if (outcome.sense == scsi::Sense() && outcome.host_status == 0) return;
  const std::string kind = fmt::format("{} {} {} {} {}", command.name, scsi::describe(outcome), outcome.sense.asc,
                                       outcome.sense.ascq, outcome.host_status);
  ++replies_.try_emplace(kind, Reply{command.name, outcome}).first->second.count;
}

nlohmann::json SenseLog::to_json() const {
  nlohmann::json list = nlohmann::json::array();
  for (const auto& [kind, reply] : replies_) {
    const scsi::Sense& sense = reply.outcome.sense;
    list.push_back({{"command", reply.command},
                    {"reply", scsi::describe(reply.outcome)},
                    {"sense", fmt::format("{:02X}/{:02X}/{:02X}", sense.key, sense.asc, sense.ascq)},
                    {"host_status", reply.outcome.host_status},
                    {"count", reply.count}});
  }
  return list;
}

bool TestedDisk::is_iscsi() const {
  return !names_path(name_);
}

Path TestedDisk::path_over(std::string name, StorageDevice& device) {
  Path path{.name = std::move(name), .owned = nullptr, .device = &device};
  if (auto* lun = dynamic_cast<IscsiDevice*>(&device)) {
    lun->session().on_sense = [this](const scsi::Command& command, const scsi::Outcome& outcome) {
      sense_.add(command, outcome);
    };
    path.scsi = std::make_unique<LoggedTransport>(lun->session());
    return path;
  }
  FileDescriptor file(::open(device.name().c_str(), O_RDONLY | O_CLOEXEC));
  if (!file || !SgTransport::takes_commands(file.get())) return path;
  path.scsi =
      std::make_unique<LoggedTransport>(std::make_unique<SgTransport>(loop_, std::move(file), device.name()), sense_);
  path.scsi_reservations = std::make_unique<ScsiReservations>(executor(), *path.scsi);
  return path;
}

Task<Result<Path>> TestedDisk::open_path(std::string name, cluster::Purpose purpose) {
  CO_TRY(cluster::OpenedVolume opened, co_await cluster::open_volume(loop_, name, purpose));
  Path path = path_over(public_name(name), *opened.device);
  path.owned = std::move(opened.device);
  co_return std::move(path);
}

Task<Result<Path>> TestedDisk::open_nexus() {
  CHECK_INVARIANT(is_iscsi());
  return open_path(name_, cluster::Purpose::manage);
}

Task<Result<>> TestedDisk::open(cluster::Purpose purpose) {
  CO_TRY(cluster::OpenedVolume opened, co_await cluster::open_volume(loop_, name_, purpose));
  device_ = std::move(opened.device);
  kernel_name_ = kernel_name_of(name_);
  const std::string directory = "/sys/block/" + kernel_name_;
  if (kernel_name_.empty() || !first_line(directory + "/dm/uuid").starts_with("mpath-")) {
    paths_.push_back(path_over(is_iscsi() ? "the session" : name_, *device_));
    co_return Result<>{};
  }
  for (const FoundPath& found : find_paths_of(directory)) {
    Result<Path> path = fail(ENODEV, "it is {}", found.state);
    if (found.online)
      path = co_await open_path("/dev/" + found.name,
                                purpose == cluster::Purpose::look ? purpose : cluster::Purpose::manage);
    if (path)
      paths_.push_back(*std::move(path));
    else
      failed_paths_.push_back(fmt::format("/dev/{}: {}", found.name, path.error().describe()));
  }
  if (paths_.empty()) co_return fail(ENODEV, "{}: no path can be opened", name_);
  co_return Result<>{};
}

Task<void> TestedDisk::close() {
  for (const Path& path : paths_)
    if (path.owned) co_await path.owned->close();
  paths_.clear();
  failed_paths_.clear();
  if (device_) co_await device_->close();
  device_.reset();
}

Task<Result<>> TestedDisk::reconnect() {
  if (!is_iscsi()) co_return Result<>{};
  co_await close();
  co_return co_await open(cluster::Purpose::manage);
}

std::string public_name(const std::string& device) {
  constexpr std::string_view kScheme = "iscsi://";
  const std::size_t at = device.rfind('@');
  return device.starts_with(kScheme) && at != std::string::npos ? std::string(kScheme) + device.substr(at + 1) : device;
}

Task<Result<>> write_pattern(Device& device, Extent extent, std::uint64_t seed, WriteMode mode) {
  const AlignedBuffer buffer = pattern_of(extent.length_bytes, seed);
  co_return co_await device.write(extent.offset_bytes, buffer.span(), mode);
}

Task<Result<bool>> has_pattern(Device& device, Extent extent, std::uint64_t seed) {
  AlignedBuffer found(extent.length_bytes, false);
  CO_TRY_VOID(co_await device.read(extent.offset_bytes, found.span()));
  co_return std::memcmp(found.data(), pattern_of(extent.length_bytes, seed).data(), found.size()) == 0;
}

}  // namespace corral::qualify
