#include "deploy/csi/keeper.h"

#include "base/check.h"
#include "deploy/csi/claim_mounts.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "fs/control/mount_holds.h"
#include "fs/control/unix_address.h"

namespace corral::csi {

std::string Keeper::socket_path(const FileDescriptor& directory, dev_t device) {
  return fmt::format("{}/keeper-{}", path_of(directory), device);
}

Result<std::optional<Keeper>> Keeper::find(const PublishedClaims& published, dev_t device, const Logger& log) {
  const std::string path = socket_path(published.directory(), device);
  TRY(const UnixAddress address, UnixAddress::of(path));
  const FileDescriptor link(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  if (connect(link.get(), address.get(), address.length()) != 0) {
    if (errno != ENOENT && errno != ECONNREFUSED) return fail_errno("connecting to corral-keeper");
    // A keeper that exits in order leaves no socket.
    if (unlink(path.c_str()) == 0)
      log.warning("corral-keeper was killed, or the host has crashed; the claims in use will be locked again");
    return std::nullopt;
  }
  const std::optional<OneDescriptor> reply = OneDescriptor::receive(link.get(), 0);
  if (!reply) return refuse(Status::unavailable, "corral-keeper has just exited; try again");
  return Keeper(FileDescriptor(reply->descriptors[0]));
}

Result<Keeper> Keeper::start(const SharedVolume& volume, dev_t device, const FileDescriptor& locks) {
  auto [sender, queue] = open_socket_pair(SOCK_STREAM);
  if (!sender) return fail_errno("socketpair");
  if (!OneDescriptor{.descriptors = {locks.get()}}.send(sender.get())) return fail_errno("parking the lock file");
  const Host& host = volume.host();
  TRY_VOID(host.run({.words = {host.program("corral-keeper"), "keep", host.state_directory(), volume.settings().name,
                               volume.node(), std::to_string(device), std::to_string(queue.get())},
                     .outlives_pod = true,
                     .ends_with_driver = true,
                     .inherited = queue.get()}));
  return Keeper(std::move(queue));
}

std::uint64_t Keeper::identity() const {
  std::uint64_t cookie = 0;
  socklen_t bytes = sizeof(cookie);
  const int failed = getsockopt(queue_.get(), SOL_SOCKET, SO_COOKIE, &cookie, &bytes);
  CHECK_INVARIANT(failed == 0);
  return cookie;
}

Result<FileDescriptor> Keeper::borrow() const {
  const std::optional<OneDescriptor> parked = OneDescriptor::receive(queue_.get(), MSG_PEEK | MSG_DONTWAIT);
  if (!parked) return refuse(Status::unavailable, "cannot get the lock file from corral-keeper; try again");
  return FileDescriptor(parked->descriptors[0]);
}

void Keeper::dismiss(const PublishedClaims& published, dev_t device) const {
  CHECK_INVARIANT(!published.any_kept());
  unlink(socket_path(published.directory(), device).c_str());
  take_description();
}

Result<Keeper> Keeper::replace(const SharedVolume& volume, dev_t device) const {
  TRY(const FileDescriptor locks, borrow());
  TRY(Keeper successor, start(volume, device, locks));
  take_description();
  return successor;
}

void Keeper::take_description() const {
  if (const auto parked = OneDescriptor::receive(queue_.get(), MSG_DONTWAIT)) close(parked->descriptors[0]);
}

Result<> hold_rejoin(dev_t device) {
  return place_hold(device, MountHold::rejoin,
                    "corral-keeper must stop the pods whose claims may have moved; if that process is stopped, send it "
                    "SIGCONT, and if it is gone, start corral-csi on this node");
}

Result<> allow_rejoin(const PublishedClaims& published, dev_t device, const Logger& log) {
  for (const auto& [name, use] : published.all())
    if (published.is_revoked(use)) TRY_VOID(revoke_access({device, data_path(name)}, Cover::fenced, log));
  return release_hold(device, MountHold::rejoin);
}

}  // namespace corral::csi
