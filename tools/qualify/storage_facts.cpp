#include "tools/qualify/storage_facts.h"

#include <algorithm>
#include <filesystem>
#include <utility>

#include <fcntl.h>
#include <fmt/ranges.h>
#include <sys/utsname.h>

#include "base/disk/iscsi/iscsi_name.h"
#include "base/disk/multipath/kernel_paths.h"
#include "base/disk/nvme/nvme_passthrough.h"
#include "base/disk/reservation_format.h"
#include "base/first_line.h"

namespace corral::qualify {

using nlohmann::json;

namespace {
namespace files = std::filesystem;

std::string hexadecimal(std::span<const std::byte> bytes) {
  return fmt::format("{:02x}", fmt::join(bytes, ""));
}

void copy_setting(json& into, const std::string& name, const files::path& file) {
  std::string value = first_line(file);
  value.erase(value.find_last_not_of(' ') + 1);
  if (!value.empty()) into[name] = value;
}

Task<void> read_scsi_pages(scsi::Transport& disk, json& facts) {
  using namespace reservation_format;
  constexpr std::uint16_t kBytes = scsi::kIdentificationBytes;
  const std::vector<std::pair<std::string, scsi::Command>> queries{
      {"inquiry", scsi::inquiry(scsi::kInquiryBytes)},
      {"vpd_00", scsi::inquiry_page(0x00, kBytes)},
      {"vpd_83", scsi::inquiry_page(scsi::kIdentificationPage, kBytes)},
      {"vpd_b0", scsi::inquiry_page(scsi::kBlockLimitsPage, kBytes)},
      {"vpd_b2", scsi::inquiry_page(scsi::kProvisioningPage, kBytes)},
      {"read_capacity_16", scsi::read_capacity()},
      {"caching", scsi::mode_sense_caching()},
      {"reservation_capabilities", reserve_in(Query::report_capabilities, kCapabilitiesBytes)},
      {"supports_preempt_and_abort", scsi::report_support(0x5F, std::to_underlying(Action::preempt_and_abort))},
      {"supports_write_same", scsi::report_support(0x93, {})}};
  for (const auto& [name, command] : queries) {
    const auto reply = co_await ask(disk, command);
    if (!reply) continue;
    facts["pages"][name] = hexadecimal(*reply);
    if (name == "supports_preempt_and_abort") facts["claims_preempt_and_abort"] = scsi::decode_support(*reply) == true;
    if (const auto caching = scsi::decode_caching(*reply); caching && name == "caching")
      facts.update({{"write_cache", caching->write_cache}, {"fua", caching->force_unit_access}});
    if (const auto inquiry = scsi::decode_inquiry(*reply); inquiry && name == "inquiry")
      facts.update({{"vendor", inquiry->vendor}, {"model", inquiry->product}, {"firmware", inquiry->revision}});
  }
}

/// Identify with CNS 01h is about the controller, whose first two bytes are its PCI vendor (NVMe 2.0 5.17.2.1). The
/// rest of each page is the vendor's own, and is left out.
Task<void> read_nvme_pages(EventLoop& loop, std::string device, json& facts) {
  FileDescriptor file(open(device.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file || !NvmePassthrough::is_namespace(file.get())) co_return;
  NvmePassthrough disk(loop, std::move(file), device);
  std::vector<std::byte> page(nvme::kIdentifyBytes);
  nvme::Command command = nvme::identify_namespace();
  if (co_await disk.execute(command, page) == nvme::kSuccess)
    facts["pages"]["identify_namespace"] = hexadecimal(std::span(page).first(384));
  command.cdw10 = 1;
  if (co_await disk.execute(command, page) != nvme::kSuccess) co_return;
  facts["pages"]["identify_controller"] = hexadecimal(std::span(page).first(768));
  facts["vendor"] = hexadecimal(std::array{page[1], page[0]});
}

/// The directory of a SCSI disk lies below those of its host adapter and of its iSCSI session or Fibre Channel port
/// (drivers/scsi/scsi_transport_iscsi.c, scsi_transport_fc.c). An NVMe path's device is its controller
/// (drivers/nvme/host/sysfs.c).
void read_kernel_settings(const files::path& disk, json& facts) {
  json& timeouts = facts["timeouts"] = json::object();
  copy_setting(facts, "kernel_write_cache", disk / "queue/write_cache");
  copy_setting(facts, "access_state", disk / "device/access_state");
  copy_setting(timeouts, "command", disk / "device/timeout");
  if (disk.filename().string().starts_with("nvme")) {
    facts["driver"] = "nvme";
    copy_setting(facts, "model", disk / "device/model");
    copy_setting(facts, "firmware", disk / "device/firmware_rev");
    copy_setting(facts, "transport", disk / "device/transport");
    for (const char* name : {"kato", "reconnect_delay", "ctrl_loss_tmo", "fast_io_fail_tmo"})
      copy_setting(timeouts, name, disk / "device" / name);
  }
  std::error_code ignored;
  for (const files::path& part : files::canonical(disk, ignored)) {
    const std::string name = part;
    copy_setting(facts, "driver", "/sys/class/scsi_host/" + name + "/proc_name");
    copy_setting(timeouts, "recovery_tmo", "/sys/class/iscsi_session/" + name + "/recovery_tmo");
    for (const char* setting : {"fast_io_fail_tmo", "dev_loss_tmo"})
      copy_setting(timeouts, setting, "/sys/class/fc_remote_ports/" + name + "/" + setting);
    if (!name.starts_with("session")) continue;
    for (const char* setting : {"ping_tmo", "recv_tmo"})
      copy_setting(timeouts, setting,
                   fmt::format("/sys/class/iscsi_connection/connection{}:0/{}", name.substr(7), setting));
  }
}

Task<json> read_path_facts(TestedDisk& disk, Path& path) {
  json facts = {{"name", path.name}};
  if (const Result<IscsiName> name = IscsiName::parse(disk.name()); disk.is_iscsi() && name) {
    facts["driver"] = "iscsi://";
    facts["timeouts"] = {{"command", std::to_string(name->timeout / std::chrono::seconds(1))},
                         {"recovery", std::to_string(name->recovery / std::chrono::seconds(1))}};
  } else if (!disk.kernel_name().empty()) {
    const files::path own = path.owned ? files::path(path.name).filename() : files::path(disk.kernel_name());
    // The device of a native multipath namespace is the subsystem, which has no timeouts.
    const files::path directory = "/sys/block" / own;
    const std::vector<FoundPath> hidden = find_paths_of(directory);
    read_kernel_settings(hidden.empty() ? directory : directory / "multipath" / hidden.front().name, facts);
    if (!hidden.empty()) facts["native_paths"] = hidden.size();
    co_await read_nvme_pages(disk.loop(), path.device->name(), facts);
  }
  if (path.scsi) co_await read_scsi_pages(*path.scsi, facts);
  co_return facts;
}
}  // namespace

Task<Result<std::vector<std::byte>>> ask(scsi::Transport& disk, scsi::Command command) {
  constexpr int kMostAttentions = 64;
  std::vector<std::byte> data(command.length_bytes);
  for (int attentions = 0;; ++attentions) {
    CO_TRY(const scsi::Outcome outcome, co_await disk.execute(command, data));
    if (outcome.status == scsi::Status::good) {
      data.resize(std::min<std::size_t>(data.size(), outcome.transferred_bytes));
      co_return data;
    }
    if (outcome.sense.key != scsi::kUnitAttention || attentions == kMostAttentions)
      co_return fail_device(scsi::error_code(outcome), "{} failed: {}", command.name, scsi::describe(outcome));
  }
}

Task<json> read_storage_facts(TestedDisk& disk) {
  const DeviceGeometry& geometry = disk.device().geometry();
  utsname system{};
  uname(&system);
  json facts = {{"device", public_name(disk.name())},
                {"kernel", std::string(system.release)},
                {"size_bytes", geometry.size_bytes},
                {"sector_bytes", geometry.sector_bytes},
                {"physical_sector_bytes", geometry.physical_sector_bytes},
                {"discard_granularity_bytes", geometry.discard_granularity_bytes},
                {"failed_paths", disk.failed_paths()}};
  for (Path& path : disk.paths()) {
    json of_path = co_await read_path_facts(disk, path);
    facts["paths"].push_back(std::move(of_path));
  }
  co_return facts;
}

}  // namespace corral::qualify
