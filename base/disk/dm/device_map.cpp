#include "base/disk/dm/device_map.h"

#include <algorithm>
#include <cstddef>
#include <cstring>
#include <set>
#include <span>
#include <sstream>

#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <sys/ioctl.h>
#include <sys/sysmacros.h>

namespace corral {

namespace {
constexpr const char* kMapperControl = "/dev/mapper/control";
constexpr std::size_t kFirstBytes = 1 << 10;
constexpr std::size_t kMostBytes = 16 << 20;

/// The offset of the next target is relative to the first one (retrieve_status() in drivers/md/dm-ioctl.c).
Result<MapTable> decode(std::span<const std::byte> reply) {
  dm_ioctl head{};
  std::memcpy(&head, reply.data(), sizeof(head));
  MapTable table;
  std::size_t next = 0;
  for (std::uint32_t i = 0; i < head.target_count; ++i) {
    dm_target_spec target{};
    if (head.data_start > reply.size() || reply.size() - head.data_start < next + sizeof(target))
      return fail(EPROTO, "the device-mapper reply is truncated");
    std::memcpy(&target, reply.data() + head.data_start + next, sizeof(target));
    table.push_back({target.length, {target.target_type, strnlen(target.target_type, sizeof(target.target_type))}});
    const auto rest = reply.subspan(head.data_start + next + sizeof(target));
    const auto* text = reinterpret_cast<const char*>(rest.data());
    if (table.back().type == "linear" || table.back().type == "striped")
      table.back().parameters.assign(text, strnlen(text, rest.size()));
    next = target.next;
  }
  return table;
}

/// Sectors that are stored in a regular way.
struct MappedRun {
  std::uint64_t sectors = 0;
  std::string layout;
  std::vector<std::pair<std::string, std::uint64_t>> stripes{};  ///< device and first sector

  bool is_continued_by(const MappedRun& next) const {
    auto ends = stripes;
    for (auto& [device, sector] : ends)
      sector += sectors / stripes.size();
    return layout == next.layout && ends == next.stripes;
  }
};

/// linear_status() in drivers/md/dm-linear.c gives "DEVICE SECTOR"; stripe_status() in dm-stripe.c gives "STRIPES
/// CHUNK", and the same for each stripe.
MappedRun run_of(const MapTarget& target) {
  MappedRun run{.sectors = target.sectors, .layout = target.type};
  std::istringstream words(target.parameters);
  std::string device;
  std::uint64_t number = 0;
  if (target.type == "striped" && words >> number >> number) run.layout += fmt::format("/{}", number);
  while (words >> device >> number)
    run.stripes.emplace_back(device, number);
  return run;
}
}  // namespace

Result<MapTable> MapTableReader::read() {
  thread_local std::vector<std::byte> buffer;
  if (!control_) control_ = FileDescriptor(open(kMapperControl, O_RDWR | O_CLOEXEC));
  if (!control_) return fail(errno, "{}: {}", kMapperControl, std::strerror(errno));
  for (std::size_t room = std::max(kFirstBytes, buffer.size()); room <= kMostBytes; room *= 4) {
    buffer.resize(room);
    dm_ioctl ask{};
    // The kernel accepts any request with the same major version (check_version()).
    ask.version[0] = DM_VERSION_MAJOR;
    ask.data_size = static_cast<__u32>(room);
    ask.data_start = sizeof(ask);
    ask.flags = DM_STATUS_TABLE_FLAG | DM_NOFLUSH_FLAG;
    ask.dev = device_;
    std::memcpy(buffer.data(), &ask, sizeof(ask));
    if (ioctl(control_.get(), DM_TABLE_STATUS, buffer.data()) != 0)
      return fail(errno, "cannot query device-mapper device {}:{}: {}", major(device_), minor(device_),
                  std::strerror(errno));
    std::memcpy(&ask, buffer.data(), sizeof(ask));
    if ((ask.flags & DM_BUFFER_FULL_FLAG) != 0) continue;
    Result<MapTable> table = decode(buffer);
    explicit_bzero(buffer.data(), buffer.size());  // the table of an encrypted device has its key
    return table;
  }
  return fail(E2BIG, "device {}:{} consists of too many segments", major(device_), minor(device_));
}

Result<std::vector<std::string>> map_target_types(dev_t device) {
  TRY(const MapTable table, MapTableReader(device).read());
  std::vector<std::string> types(table.size());
  std::ranges::transform(table, types.begin(), &MapTarget::type);
  return types;
}

std::vector<std::string> devices_of(const MapTable& table) {
  std::set<std::string> devices;
  for (const MapTarget& target : table)
    for (const auto& [device, sector] : run_of(target).stripes)
      devices.insert(device);
  return {devices.begin(), devices.end()};
}

std::string describe_mapping(const MapTable& table, std::uint64_t sectors,
                             const std::function<std::string(const std::string&)>& name_of) {
  std::vector<MappedRun> runs;
  for (const MapTarget& target : table) {
    if (sectors == 0) break;
    MappedRun run = run_of(target);
    run.sectors = std::min(run.sectors, sectors);
    sectors -= run.sectors;
    if (!runs.empty() && runs.back().is_continued_by(run))
      runs.back().sectors += run.sectors;
    else
      runs.push_back(std::move(run));
  }
  std::string text;
  for (const MappedRun& run : runs) {
    text += fmt::format("{} {}", run.sectors, run.layout);
    for (const auto& [device, sector] : run.stripes)
      text += fmt::format(" {} {}", name_of(device), sector);
    text += '\n';
  }
  return text;
}

}  // namespace corral
