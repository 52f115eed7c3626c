#include "fs/mount/lifecycle/first_look.h"

#include <cstring>

#include "base/async/helper_threads.h"
#include "base/process/child_call.h"
#include "dlm/cluster/access/volume_gate.h"
#include "dlm/cluster/area/area.h"
#include "journal/offline/volume_size.h"

namespace corral {

namespace {
/// The lock protocol of Corral cluster volumes. Any other belongs to different cluster software, or to a single node.
constexpr const char* kClusterProtocol = "lock_corral";

/// The error names the nodes that would have to unmount.
Task<std::unexpected<Error>> refuse_spectator(EventLoop& loop, std::string device) {
  const auto unused = co_await cluster::open_volume(loop, device, cluster::Purpose::read);
  if (unused) co_await unused->device->close();
  co_return fail(EINVAL,
                 "{}: option spectator: a cluster volume needs -o lockproto=lock_nolock,spectator, and no node may "
                 "have it mounted{}",
                 device, unused ? "" : "; " + unused.error().describe());
}

Task<Result<std::string>> read_volume_options(const VolumeReader& volume) {
  CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
  CO_TRY(const cluster::Header header, co_await area.read_header());
  co_return header.settings.mount_options;
}

Task<Result<FirstLook>> look_at_device(Device& device, const MountArguments& arguments) {
  const Result<VolumeReader> opened = co_await VolumeReader::open(device);
  if (!opened) {
    CO_TRY_VOID(co_await check_device_holds_volume(device));
    co_return std::unexpected(opened.error());
  }
  const VolumeReader& volume = *opened;
  const std::string& on_disk = volume.superblock().lock_protocol;
  const std::string& given = arguments.filesystem.lock_protocol;
  if (given == "lock_dlm" && on_disk == kClusterProtocol)
    co_return fail(EINVAL,
                   "{}: option lockproto=lock_dlm is for the kernel's GFS2, and this is a Corral volume: "
                   "remove the option",
                   arguments.device);
  FirstLook look{.clustered = (given.empty() ? on_disk : given) == kClusterProtocol, .volume_options = {}};
  if (on_disk != kClusterProtocol) co_return look;
  Result<std::string> options = co_await read_volume_options(volume);
  // A node explains a missing or damaged area when it joins. A mount without a cluster may be there to rescue files.
  if (!options && options.error().kind() == ErrorKind::device && look.clustered)
    co_return std::unexpected(options.error());
  look.volume_options = std::move(options).value_or("");
  co_return look;
}

Task<Result<cluster::Contacts>> contacts_on(Device& device) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
  CO_TRY(const cluster::Header header, co_await area.read_header());
  CO_TRY(const std::vector<cluster::FoundSlot> slots, co_await area.read_slots(cluster::kSlots));
  cluster::Contacts contacts{header.cluster, header.secret, {}};
  for (const cluster::FoundSlot& found : slots)
    if (found.slot && found.slot->state == cluster::SlotState::member)
      contacts.peers.push_back({found.slot->member(), found.slot->addresses, found.slot->port});
  co_return contacts;
}

Result<FirstLook> look_in_this_process(const MountArguments& arguments) {
  TRY_VOID(check_can_start_threads());
  EventLoop loop;
  return loop.run_until_done(open_and_look(loop, arguments));
}

struct LookReply {
  FirstLook look{};
  int code = 0;
  std::string error{};
};
void fields(auto& visit, LookReply& it) {
  visit(it.look.clustered, it.look.volume_options, it.code, it.error);
}

LookReply look_and_reply(const MountArguments& arguments) {
  const Result<FirstLook> look = look_in_this_process(arguments);
  return look ? LookReply{.look = *look} : LookReply{.code = look.error().code(), .error = look.error().describe()};
}
}  // namespace

Task<Result<FirstLook>> open_and_look(EventLoop& loop, const MountArguments& arguments) {
  CO_TRY(const auto opened, co_await cluster::open_volume(loop, arguments.device, cluster::Purpose::look));
  Result<FirstLook> look = co_await look_at_device(*opened.device, arguments);
  co_await opened.device->close();
  if (look && look->clustered && arguments.filesystem.spectator)
    co_return co_await refuse_spectator(loop, arguments.device);
  // That mount has its own words for a volume that it cannot read.
  if (!look && arguments.filesystem.lock_protocol == "lock_nolock") co_return FirstLook();
  co_return look;
}

Task<Result<cluster::Contacts>> read_contacts(EventLoop& loop, std::string device) {
  CO_TRY(const auto opened, co_await cluster::open_volume(loop, device, cluster::Purpose::look));
  Result<cluster::Contacts> contacts = co_await contacts_on(*opened.device);
  co_await opened.device->close();
  co_return contacts;
}

Result<> check_can_start_threads() {
  if (start_helper_thread([] {})) return {};
  return fail(errno,
              "cannot start a thread: {}; check pids.max, ulimit -u, and that seccomp allows clone3 or gives ENOSYS",
              std::strerror(errno));
}

Result<FirstLook> take_first_look(const MountArguments& arguments) {
  const Result<LookReply> reply = call_in_child<LookReply>([&arguments] { return look_and_reply(arguments); }, {});
  if (!reply && reply.error().code() == ECHILD)
    return fail(EIO, "{}: the process that was reading the volume has died", arguments.device);
  TRY_VOID(reply);
  if (!reply->error.empty()) return fail(reply->code, "{}", reply->error);
  return reply->look;
}

}  // namespace corral
