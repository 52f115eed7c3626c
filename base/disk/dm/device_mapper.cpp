#include "base/disk/dm/device_mapper.h"

#include <algorithm>
#include <cstddef>
#include <cstring>
#include <fstream>
#include <functional>
#include <optional>

#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/process/process_scan.h"
#include "base/process/process_state.h"

namespace corral {

namespace {
constexpr const char* kControl = "/dev/mapper/control";
constexpr std::size_t kListBytes = 1 << 20;
/// A mapped file has a guest's partitions, RAID members and physical volumes, which the host must not scan or activate.
/// The kernel passes this number to udev as DM_COOKIE (do_resume() in drivers/md/dm-ioctl.c). Its upper half are flags,
/// which 55-dm.rules decodes with "dmsetup udevflags" and keeps for later events: disable the subsystem (2), disk (4)
/// and other (8) rules; the event is from the device's owner (0x40).
constexpr std::uint32_t kHiddenFromUdev = (0x2 | 0x4 | 0x8 | 0x40) << 16;

std::string path_of(const std::string& name) {
  return "/dev/mapper/" + name;
}

/// The process's start time. Empty if it has exited or is exiting, including as a zombie.
std::string start_of(pid_t process) {
  return process_status(std::to_string(process)).contains("\nState:\tZ") ? "" : start_time_of(process);
}

/// The PID namespace.
std::uint64_t process_namespace() {
  struct stat status{};
  return stat("/proc/self/ns/pid", &status) == 0 ? status.st_ino : 0;
}

/// An error table of the same size.
MapSegment nothing_of(const MapDevice& device) {
  return {.first_sector = 0, .sectors = std::max<std::uint64_t>(device.sectors, 1), .type = "error"};
}

class KernelDeviceMapper final : public DeviceMapper {
 public:
  Result<> create(const MapDevice& device, std::span<const MapSegment> table, bool read_only) override {
    if (device.name.size() >= DM_NAME_LEN || device.identity.size() >= DM_UUID_LEN)
      return fail(ENAMETOOLONG, "{}: the name is too long for the device-mapper", device.name);
    dm_ioctl made = request(device.name, 0);
    std::memcpy(made.uuid, device.identity.c_str(), device.identity.size() + 1);
    TRY_VOID(call(DM_DEV_CREATE, "creating the device", made));
    Result<> set = load_and_resume(device.name, table, read_only);
    if (!set) {
      [[maybe_unused]] const Result<> undone = remove(device.name);
      return set;
    }
    // udev, if it runs, creates the same link. An existing link belongs to an earlier device of that name.
    unlink(path_of(device.name).c_str());
    const std::string target = fmt::format("../dm-{}", minor(static_cast<dev_t>(made.dev)));
    if (symlink(target.c_str(), path_of(device.name).c_str()) == 0 || errno == EEXIST) return {};
    const int error = errno;
    TRY_VOID(fail_map(*this, device));
    return fail(error, "{}: {}", path_of(device.name), std::strerror(error));
  }

  Result<> replace(const std::string& name, std::span<const MapSegment> table) override {
    return load_and_resume(name, table, false);
  }

  /// The inactive table goes live when any process resumes the device (do_resume() in dm-ioctl.c). While it is
  /// suspended, new bios are queued (dm_submit_bio() in dm.c), and the suspend waits for in-flight ones to complete
  /// (__dm_suspend()). Checked in Linux 5.15, 6.1 and 6.12.
  Result<> hold(const MapDevice& device) override {
    const MapSegment nothing = nothing_of(device);
    TRY_VOID(load(device.name, std::span(&nothing, 1), false));
    return suspend_or_resume(device.name, DM_SUSPEND_FLAG, "suspending the device");
  }

  Result<> remove(const std::string& name) override {
    dm_ioctl gone = request(name, 0);
    TRY_VOID(call(DM_DEV_REMOVE, "removing the device", gone));
    unlink(path_of(name).c_str());
    return {};
  }

  Result<> remove_later(const std::string& name) override {
    dm_ioctl gone = request(name, DM_DEFERRED_REMOVE);
    return call(DM_DEV_REMOVE, "removing the device", gone);
  }

  Result<std::vector<MapDevice>> list(const std::string& identity) override {
    std::vector<MapDevice> found;
    // Opening the control device would load the module.
    if (access("/sys/class/misc/device-mapper", F_OK) != 0) return found;
    std::vector<std::byte> data(kListBytes);
    dm_ioctl head = request("", 0);
    head.data_size = kListBytes;
    std::memcpy(data.data(), &head, sizeof(head));
    TRY_VOID(send(DM_LIST_DEVICES, "listing the devices", "", data.data()));
    std::memcpy(&head, data.data(), sizeof(head));
    if ((head.flags & DM_BUFFER_FULL_FLAG) != 0) return fail(E2BIG, "this host has too many mapped devices");
    for (std::size_t at = head.data_start; at + sizeof(dm_name_list) < data.size();) {
      dm_name_list entry;
      std::memcpy(&entry, data.data() + at, sizeof(entry));
      if (entry.dev == 0) break;
      const char* name = reinterpret_cast<const char*>(data.data()) + at + offsetof(dm_name_list, name);
      TRY(std::optional<MapDevice> device, look_at(name));
      if (device && device->identity.starts_with(identity)) found.push_back(*std::move(device));
      if (entry.next == 0) break;
      at += entry.next;
    }
    return found;
  }

 private:
  static dm_ioctl request(const std::string& name, std::uint32_t flags) {
    dm_ioctl made{};
    // The kernel accepts any request with the same major version (check_version()).
    made.version[0] = DM_VERSION_MAJOR;
    made.data_size = sizeof(made);
    made.data_start = sizeof(made);
    made.flags = flags;
    name.copy(made.name, sizeof(made.name) - 1);
    return made;
  }

  Result<> call(unsigned long command, const char* what, dm_ioctl& data) {
    return send(command, what, data.name, &data);
  }

  Result<> send(unsigned long command, const char* what, const std::string& name, void* data) {
    if (!control_) control_ = FileDescriptor(open(kControl, O_RDWR | O_CLOEXEC));
    if (!control_) return fail(errno, "{}: {}; is the kernel module dm_mod loaded?", kControl, std::strerror(errno));
    if (ioctl(control_.get(), command, data) == 0) return {};
    return fail(errno, "device-mapper: {} {} failed: {}", what, name, std::strerror(errno));
  }

  /// Empty if the device has been removed meanwhile.
  Result<std::optional<MapDevice>> look_at(const std::string& name) {
    dm_ioctl status = request(name, 0);
    const Result<> asked = call(DM_DEV_STATUS, "querying the device", status);
    if (!asked && asked.error().code() == ENXIO) return std::nullopt;
    TRY_VOID(asked);
    MapDevice device{.name = name, .identity = status.uuid};
    const auto number = static_cast<dev_t>(status.dev);
    std::ifstream size(fmt::format("/sys/dev/block/{}:{}/size", major(number), minor(number)));
    size >> device.sectors;
    return device;
  }

  /// A resume with a new table first suspends the device, which drains in-flight I/O (do_resume() in
  /// drivers/md/dm-ioctl.c, __dm_suspend() in dm.c; same kernel versions).
  Result<> load_and_resume(const std::string& name, std::span<const MapSegment> table, bool read_only) {
    TRY_VOID(load(name, table, read_only));
    return suspend_or_resume(name, 0, "resuming the device");
  }

  /// Loads the inactive table, which goes live at the next resume.
  Result<> load(const std::string& name, std::span<const MapSegment> table, bool read_only) {
    std::vector<std::byte> data(sizeof(dm_ioctl));
    for (const MapSegment& segment : table) {
      constexpr std::size_t kAlignment = 8;
      const std::size_t begin = data.size();
      const std::size_t bytes = sizeof(dm_target_spec) + segment.parameters.size() + 1;
      data.resize(begin + (bytes + kAlignment - 1) / kAlignment * kAlignment);
      dm_target_spec spec{};
      spec.sector_start = segment.first_sector;
      spec.length = segment.sectors;
      spec.next = static_cast<__u32>(data.size() - begin);
      segment.type.copy(spec.target_type, sizeof(spec.target_type) - 1);
      std::memcpy(data.data() + begin, &spec, sizeof(spec));
      std::memcpy(data.data() + begin + sizeof(spec), segment.parameters.c_str(), segment.parameters.size());
    }
    dm_ioctl head = request(name, read_only ? DM_READONLY_FLAG : 0);
    head.data_size = static_cast<__u32>(data.size());
    head.target_count = static_cast<__u32>(table.size());
    std::memcpy(data.data(), &head, sizeof(head));
    return send(DM_TABLE_LOAD, "setting the table of", name, data.data());
  }

  /// Neither freeze a filesystem nor flush queued I/O, because the disk may no longer accept writes.
  Result<> suspend_or_resume(const std::string& name, std::uint32_t suspend, const char* what) {
    dm_ioctl command = request(name, suspend | DM_SKIP_LOCKFS_FLAG | DM_NOFLUSH_FLAG);
    command.event_nr = kHiddenFromUdev;
    return call(DM_DEV_SUSPEND, what, command);
  }

  FileDescriptor control_;
};
}  // namespace

std::unique_ptr<DeviceMapper> kernel_device_mapper() {
  return std::make_unique<KernelDeviceMapper>();
}

std::string map_identity(pid_t process) {
  return fmt::format("{}{}-{}-{}-", kMapIdentityPrefix, process_namespace(), process, start_of(process));
}

namespace {
pid_t map_owner = 0;
}  // namespace

std::string own_map_identity() {
  return map_identity(map_owner != 0 ? map_owner : getpid());
}

void set_map_owner(pid_t process) {
  map_owner = process;
}

namespace {
/// Processes in other PID namespaces are invisible here, and count as alive.
bool maker_has_ended(const MapDevice& device) {
  const std::string here = fmt::format("{}{}-", kMapIdentityPrefix, process_namespace());
  if (!device.identity.starts_with(here)) return false;
  const auto process = static_cast<pid_t>(std::strtol(device.identity.c_str() + here.size(), nullptr, 10));
  return process <= 0 || !device.identity.starts_with(map_identity(process));
}

/// A process's placeholder comes after its other devices, whose UUIDs extend the placeholder's. It keeps a new mount of
/// the volume away while they can write. On a shared disk, that mount could continue under the same key.
Result<std::vector<MapDevice>> list_placeholders_last(DeviceMapper& mapper, const std::string& identity) {
  TRY(std::vector<MapDevice> devices, mapper.list(identity));
  std::ranges::sort(devices, std::greater(), &MapDevice::identity);
  return devices;
}
}  // namespace

Result<> fail_map(DeviceMapper& mapper, const MapDevice& device) {
  const MapSegment nothing = nothing_of(device);
  const Result<> failing = mapper.replace(device.name, std::span(&nothing, 1));
  if (!failing && failing.error().code() != ENXIO) return failing;  // ENXIO: already removed
  const Result<> removed = mapper.remove(device.name);
  if (!removed && removed.error().code() == EBUSY) return mapper.remove_later(device.name);
  return removed || removed.error().code() == ENXIO ? Result<>{} : removed;
}

Result<> fail_maps(DeviceMapper& mapper, const std::string& identity) {
  TRY(const std::vector<MapDevice> devices, list_placeholders_last(mapper, identity));
  Result<> first;
  for (const MapDevice& device : devices) {
    if (!first && devices.front().identity.starts_with(device.identity + "-")) continue;
    if (Result<> failed = fail_map(mapper, device); !failed && first) first = failed;
  }
  return first;
}

Result<> fail_left_over_maps(DeviceMapper& mapper) {
  TRY(const std::vector<MapDevice> devices, list_placeholders_last(mapper, kMapIdentityPrefix));
  for (const MapDevice& device : devices)
    if (maker_has_ended(device)) TRY_VOID(fail_map(mapper, device));
  return {};
}

}  // namespace corral
