// The CSI Node service. The status codes are those of the "Errors" tables in the specification's spec.md.
#include <algorithm>
#include <filesystem>
#include <functional>
#include <memory>
#include <mutex>
#include <set>

#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>

#include "base/quoted.h"
#include "csi/bind_mount.h"
#include "csi/driver.h"
#include "csi/files.h"

namespace corral::csi {

namespace {

/// Lets one call at a time work on a key. Calls that hang on a mount then do not pile up.
class RunningCalls {
 public:
  /// The key is taken until the returned pointer is destroyed.
  Result<std::shared_ptr<void>> enter(const std::string& key) {
    const std::lock_guard lock(mutex_);
    if (!keys_.insert(key).second) return refuse(Status::aborted, "another operation on {} is still running", key);
    return std::shared_ptr<void>(this, [this, key](void*) {
      const std::lock_guard leaving(mutex_);
      keys_.erase(key);
    });
  }

 private:
  std::mutex mutex_;
  std::set<std::string> keys_;
};

/// The path as the mount table has it. Its last component is not looked up, because that mount may hang.
Result<std::string> canonical_target(const std::string& text) {
  const std::filesystem::path path = text.substr(0, text.find_last_not_of('/') + 1);
  const std::filesystem::path name = path.filename();
  if (!path.is_absolute() || text.contains('\0') || name == "." || name == "..")
    return refuse(Status::invalid_argument, "the path \"{}\" must be absolute and end in a name", text);
  std::error_code error;
  const std::filesystem::path parent = std::filesystem::weakly_canonical(path.parent_path(), error);
  if (error) return fail(error.value(), "{}: {}", text, error.message());
  return (parent / name).string();
}

Result<dev_t> device_of(const FileDescriptor& file) {
  struct stat status{};
  if (fstat(file.get(), &status) != 0) return fail_errno("stat of the claim");
  return status.st_dev;
}

bool allows_one_target(const v1::VolumeCapability& capability) {
  using Mode = v1::VolumeCapability::AccessMode;
  const Mode::Mode mode = capability.access_mode().mode();
  return mode == Mode::SINGLE_NODE_WRITER || mode == Mode::SINGLE_NODE_READER_ONLY ||
         mode == Mode::SINGLE_NODE_SINGLE_WRITER;
}

void add_usage(v1::NodeGetVolumeStatsResponse& reply, v1::VolumeUsage::Unit unit, std::uint64_t total,
               std::uint64_t free, std::uint64_t available) {
  v1::VolumeUsage& usage = *reply.add_usage();
  usage.set_unit(unit);
  usage.set_total(static_cast<std::int64_t>(total));
  usage.set_used(static_cast<std::int64_t>(total - free));
  usage.set_available(static_cast<std::int64_t>(available));
}

/// Adds the usage to the reply, or returns why the claim does not work.
std::string measure(const MountEntry& mount, const ClaimId& id, v1::NodeGetVolumeStatsResponse& reply) {
  if (std::string problem = mount_problem(mount); !problem.empty()) return problem;
  struct stat status{};
  struct statvfs counters{};
  if (stat(mount.directory.c_str(), &status) != 0 || statvfs(mount.directory.c_str(), &counters) != 0)
    return fail_errno("the claim is not accessible").error().describe();
  if (status.st_nlink == 0 || !shows_live_claim(mount, id.name)) return "the claim has been deleted";
  add_usage(reply, v1::VolumeUsage::BYTES, counters.f_blocks * counters.f_frsize, counters.f_bfree * counters.f_frsize,
            counters.f_bavail * counters.f_frsize);
  add_usage(reply, v1::VolumeUsage::INODES, counters.f_files, counters.f_ffree, counters.f_favail);
  return {};
}

class NodeService {
 public:
  explicit NodeService(Driver& driver) : driver_(driver) {}

  Result<v1::NodeGetInfoResponse> info(const v1::Empty&) const {
    v1::NodeGetInfoResponse reply;
    reply.set_node_id(driver_.node);
    return reply;
  }

  Result<v1::Empty> publish(const v1::NodePublishVolumeRequest& request) {
    TRY(const std::string target, canonical_target(request.target_path()));
    TRY(unsigned long flags, bind_flags_of(request.volume_capability()));
    if (request.readonly()) flags |= MS_RDONLY;
    TRY(const ClaimId id, claim_id_of(request.volume_id()));
    TRY(const auto at_target, changes_.enter(target));
    TRY_VOID(detach_if_dead(target, id));
    TRY(const Claims claims, driver_.open_claims(id.volume));
    TRY(const FileDescriptor data, claims.open_data(id.name));
    TRY(const dev_t device, device_of(data));
    // A claim cannot lift a restriction of the volume's mount, such as nosuid.
    TRY(const unsigned long restrictions, mount_flags_at(path_of(data)));
    flags |= restrictions;
    const auto is_this_claim = [&](const MountEntry& mount) {
      return shows_live_claim(mount, id.name) && makedev(mount.device_major, mount.device_minor) == device;
    };

    if (const std::optional<MountEntry> mount = mount_on(target)) {
      if (!is_this_claim(*mount)) return refuse(Status::already_exists, "something else is mounted on {}", target);
      TRY(const unsigned long mounted_with, mount_flags_at(target));
      if (mounted_with != flags) return refuse(Status::already_exists, "{} is mounted with other options", target);
      return v1::Empty();
    }
    std::shared_ptr<void> alone;
    if (allows_one_target(request.volume_capability())) {
      TRY(alone, changes_.enter(id.text()));
      if (std::ranges::any_of(read_mount_table(), is_this_claim))
        return refuse(Status::failed_precondition, "{} is in use on this node, and its access mode allows one user",
                      id.text());
    }
    TRY_VOID(bind_directory(driver_.host, data, target, flags));
    driver_.log.info("published {} at {}", id.text(), target);
    return v1::Empty();
  }

  /// This needs neither the volume nor its configuration, so a pod can always be deleted.
  Result<v1::Empty> unpublish(const v1::NodeUnpublishVolumeRequest& request) {
    TRY(const std::string target, canonical_target(request.target_path()));
    TRY(const ClaimId id, claim_id_of(request.volume_id()));
    TRY(const auto at_target, changes_.enter(target));
    if (const std::optional<MountEntry> mount = mount_on(target)) {
      if (!shows_claim(*mount, id.name))
        return refuse(Status::not_found, "the mount on {} is not that of {}", target, id.text());
      if (umount2(target.c_str(), UMOUNT_NOFOLLOW) != 0) return fail_errno("unmounting {}", target);
      driver_.log.info("unpublished {} from {}", id.text(), target);
    }
    if (rmdir(target.c_str()) != 0 && errno != ENOENT) return fail_errno("removing {}", target);
    return v1::Empty();
  }

  Result<v1::NodeGetVolumeStatsResponse> statistics(const v1::NodeGetVolumeStatsRequest& request) {
    if (request.volume_path().empty()) return refuse(Status::invalid_argument, "the volume path is missing");
    TRY(const ClaimId id, claim_id_of(request.volume_id()));
    const Result<std::string> path = canonical_target(request.volume_path());
    const std::optional<MountEntry> mount = path ? mount_on(*path) : std::nullopt;
    if (!mount || !shows_claim(*mount, id.name))
      return refuse(Status::not_found, "{} is not published at {}", id.text(), request.volume_path());
    TRY(const auto at_path, measurements_.enter(*path));
    v1::NodeGetVolumeStatsResponse reply;
    const std::string problem = measure(*mount, id, reply);
    reply.mutable_volume_condition()->set_abnormal(!problem.empty());
    reply.mutable_volume_condition()->set_message(problem.empty() ? "the claim is healthy" : escaped(problem));
    return reply;
  }

 private:
  /// A mount whose supervisor was killed never works again, so the claim is published again from a new one.
  static Result<> detach_if_dead(const std::string& target, const ClaimId& id) {
    const std::optional<MountEntry> mount = mount_on(target);
    if (!mount || !shows_claim(*mount, id.name)) return {};
    if (const auto flags = mount_flags_at(target); flags || flags.error().code() != ENOTCONN) return {};
    if (umount2(target.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0) return fail_errno("unmounting {}", target);
    return {};
  }

  Driver& driver_;
  RunningCalls changes_;
  RunningCalls measurements_;
};

Result<v1::NodeGetCapabilitiesResponse> node_capabilities(const v1::Empty&) {
  using Rpc = v1::NodeServiceCapability::RPC;
  v1::NodeGetCapabilitiesResponse reply;
  for (const Rpc::Type type : {Rpc::GET_VOLUME_STATS, Rpc::VOLUME_CONDITION, Rpc::SINGLE_NODE_MULTI_WRITER})
    reply.add_capabilities()->mutable_rpc()->set_type(type);
  return reply;
}

}  // namespace

Methods node_service(Driver& driver) {
  const auto service = std::make_shared<NodeService>(driver);
  const auto of_service = [&service](auto method) { return std::bind_front(method, service); };
  return {
      {"/csi.v1.Node/NodeGetCapabilities", unary<v1::Empty>(node_capabilities)},
      {"/csi.v1.Node/NodeGetInfo", unary<v1::Empty>(of_service(&NodeService::info))},
      {"/csi.v1.Node/NodePublishVolume", unary<v1::NodePublishVolumeRequest>(of_service(&NodeService::publish))},
      {"/csi.v1.Node/NodeUnpublishVolume", unary<v1::NodeUnpublishVolumeRequest>(of_service(&NodeService::unpublish))},
      {"/csi.v1.Node/NodeGetVolumeStats", unary<v1::NodeGetVolumeStatsRequest>(of_service(&NodeService::statistics))},
  };
}

}  // namespace corral::csi
