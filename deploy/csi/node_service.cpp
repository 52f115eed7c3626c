// The CSI Node service. The status codes are those of the "Errors" tables in the specification's spec.md.
#include <algorithm>
#include <filesystem>
#include <functional>
#include <memory>
#include <mutex>
#include <set>

#include <fcntl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "base/parse_number.h"
#include "base/quoted.h"
#include "deploy/csi/bind_mount.h"
#include "deploy/csi/claim_mounts.h"
#include "deploy/csi/driver.h"
#include "deploy/csi/files.h"
#include "deploy/csi/fs_group.h"
#include "deploy/csi/jobs.h"

namespace corral::csi {

namespace {

/// An allocation needs several blocks in one resource group, so a full volume may show a few free ones.
constexpr std::uint64_t kFullBelowBytes = 1 << 20;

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

Result<dev_t> device_of_file(const FileDescriptor& file) {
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

/// kubelet sends only the first of a volume's access modes (SetUpAt() in pkg/volume/csi/csi_mounter.go), so the others
/// come from the claim's record.
Result<bool> allows_one_node(const Claims& claims, const ClaimId& id, const v1::VolumeCapability& capability,
                             bool read_only) {
  using Mode = v1::VolumeCapability::AccessMode;
  const Mode::Mode mode = capability.access_mode().mode();
  if (mode == Mode::MULTI_NODE_MULTI_WRITER || mode == Mode::MULTI_NODE_READER_ONLY) return false;
  if (mode == Mode::MULTI_NODE_SINGLE_WRITER) return !read_only;
  if (std::ranges::count(mount_options_of(capability), "multinode") != 0) return false;
  if (id.is_static()) return true;
  TRY(const ClaimRecord record, claims.record(id.name));
  const auto has = [&record](const char* name) { return std::ranges::count(record.access_modes, name) != 0; };
  return !has("ReadWriteOnce") || !(has("ReadWriteMany") || (read_only && has("ReadOnlyMany")));
}

Result<std::optional<gid_t>> fs_group_of(const v1::VolumeCapability& capability) {
  const std::string& text = capability.mount().volume_mount_group();
  const std::optional<gid_t> group = parse_number<gid_t>(text);
  if (!text.empty() && (!group || *group == static_cast<gid_t>(-1)))
    return refuse(Status::invalid_argument, "the volume mount group {} is not a group ID", text);
  return group;
}

Cover cover_on(const std::string& directory) {
  const std::optional<MountEntry> top = top_mount_on(directory);
  return top ? cover_of(*top) : Cover::none;
}

Result<> remove_covers(const std::string& target) {
  while (cover_on(target) != Cover::none)
    if (umount2(target.c_str(), UMOUNT_NOFOLLOW | MNT_DETACH) != 0)
      return fail_errno("removing the cover of {}", target);
  return {};
}

void add_usage(v1::NodeGetVolumeStatsResponse& reply, v1::VolumeUsage::Unit unit, std::uint64_t total,
               std::uint64_t free, std::uint64_t available) {
  v1::VolumeUsage& usage = *reply.add_usage();
  usage.set_unit(unit);
  usage.set_total(static_cast<std::int64_t>(total));
  usage.set_used(static_cast<std::int64_t>(total - free));
  usage.set_available(static_cast<std::int64_t>(available));
}

v1::NodeGetVolumeStatsResponse with_condition(v1::NodeGetVolumeStatsResponse reply, const std::string& problem) {
  reply.mutable_volume_condition()->set_abnormal(!problem.empty());
  reply.mutable_volume_condition()->set_message(problem.empty() ? "the claim is healthy" : escaped(problem));
  return reply;
}

/// Adds the usage to the reply, or returns why the claim does not work. It goes through the volume's own mount, because
/// a call that hangs on the pod's mount would keep that from being unmounted.
std::string measure(const Host& host, const MountEntry& mount, const ClaimId& id,
                    v1::NodeGetVolumeStatsResponse& reply) {
  const Cover cover = cover_on(mount.directory);
  if (cover == Cover::moved)
    return "the claim has moved to another node or was deleted, or the pod was evicted, while this node was fenced; "
           "delete the pod";
  if (!mount.is_corral()) return "the claim's mount is gone; delete the pod";
  if (std::string problem = mount_problem(mount); !problem.empty()) return problem;
  if (cover == Cover::fenced) return "this node was fenced, and has not got the claim's lock back yet";
  const FileDescriptor root(open(host.path("volumes/" + id.volume).c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
  if (!root) return fail_errno("the volume is not accessible").error().describe();
  const Result<dev_t> device = device_of_file(root);
  if (!device) return device.error().describe();
  if (*device != mount.device) return "the volume's own mount on this node is gone; delete the pod";
  const Result<FileDescriptor> data = open_below(root, data_path(id.name).substr(1), O_PATH | O_DIRECTORY);
  // That walk has made the kernel notice a deletion by another node, which the mount table now shows.
  if (data ? !shows_live_claim(top_mount_on(mount.directory).value_or(mount), id.name) : is_gone(data.error()))
    return "the claim has been deleted";
  if (!data) return "the claim is not accessible: " + data.error().describe();
  struct statvfs counters{};
  if (fstatvfs(data->get(), &counters) != 0) return fail_errno("the claim is not accessible").error().describe();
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
    TRY(const std::optional<gid_t> group, fs_group_of(request.volume_capability()));
    TRY_VOID(detach_if_dead(target, id));
    TRY(const Claims claims, driver_.open_claims(id.volume));
    TRY(const FileDescriptor data, claims.open_data(id.name));
    // A claim cannot lift a restriction of the volume's mount, such as nosuid.
    TRY(const unsigned long restrictions, mount_flags_at(path_of(data)));
    flags |= restrictions;
    const bool read_only = (flags & MS_RDONLY) != 0;
    TRY(const bool exclusive, allows_one_node(claims, id, request.volume_capability(), read_only));
    const Publication wanted{id.name, target, exclusive, allows_one_target(request.volume_capability())};
    TRY_VOID(driver_.ownerships.at(id.volume).publish(wanted, [&] { return bind_claim(id, data, target, flags); }));
    // The walk goes through the target, so a fence stops it like a pod. After ABORTED, kubelet assumes that the target
    // may be mounted, and repeats the call or unpublishes.
    if (const Result<> given = group && !read_only ? apply_fs_group(target, *group) : Result<>(); !given)
      return refuse(Status::aborted, "applying fsGroup to {}: {}", id.text(), given.error().describe());
    return v1::Empty();
  }

  /// This needs neither the volume nor its configuration, so a pod can always be deleted.
  Result<v1::Empty> unpublish(const v1::NodeUnpublishVolumeRequest& request) {
    TRY(const std::string target, canonical_target(request.target_path()));
    TRY(const ClaimId id, claim_id_of(request.volume_id()));
    TRY(const auto at_target, changes_.enter(target));
    const std::optional<MountEntry> mount = mount_under_covers(target);
    if (mount && !shows_claim(*mount, id.name))
      return refuse(Status::not_found, "the mount on {} is not that of {}", target, id.text());
    // A mount that was covered has no lock, so it must go even if it is busy.
    const int how = UMOUNT_NOFOLLOW | (cover_on(target) != Cover::none ? MNT_DETACH : 0);
    TRY_VOID(remove_covers(target));
    if (mount) {
      if (umount2(target.c_str(), how) != 0) return fail_errno("unmounting {}", target);
      driver_.log.info("unpublished {} from {}", id.text(), target);
      TRY_VOID(remove_covers(target));
    }
    if (rmdir(target.c_str()) != 0 && errno != ENOENT) return fail_errno("removing {}", target);
    release_unused(id.volume);
    return v1::Empty();
  }

  Result<v1::NodeGetVolumeStatsResponse> statistics(const v1::NodeGetVolumeStatsRequest& request) {
    if (request.volume_path().empty()) return refuse(Status::invalid_argument, "the volume path is missing");
    TRY(const ClaimId id, claim_id_of(request.volume_id()));
    const Result<std::string> path = canonical_target(request.volume_path());
    const std::optional<MountEntry> mount =
        path ? mount_under_covers(*path).or_else([&] { return top_mount_on(*path); }) : std::nullopt;
    if (!mount || (cover_of(*mount) == Cover::none && !shows_claim(*mount, id.name)))
      return refuse(Status::not_found, "{} is not published at {}", id.text(), request.volume_path());
    TRY(const auto at_path, measurements_.enter(*path));
    const auto measured = result_within(kMeasurementTakes, [this, at_path, mount = *mount, id] {
      v1::NodeGetVolumeStatsResponse usage;
      const std::string problem = measure(driver_.host, mount, id, usage);
      return with_condition(std::move(usage), problem.empty() ? warning_about(id) : problem);
    });
    return measured.value_or(with_condition({}, "the claim does not reply; see corral status"));
  }

 private:
  Result<> bind_claim(const ClaimId& id, const FileDescriptor& data, const std::string& target,
                      unsigned long flags) const {
    TRY(const dev_t device, device_of_file(data));
    const Subtree claim{device, data_path(id.name)};
    const std::optional<MountEntry> mount = mount_under_covers(target);
    if (mount && !(claim.contains(*mount) && shows_live_claim(*mount, id.name)))
      return refuse(Status::already_exists, "something else is mounted on {}", target);
    if (mount) {
      TRY_VOID(uncover(target));
      TRY(const unsigned long mounted_with, mount_flags_at(target));
      if (mounted_with != flags) return refuse(Status::already_exists, "{} is mounted with other options", target);
      return {};
    }
    // A cover stays below the new mount, so the host's directory never shows.
    const std::optional<MountEntry> cover = top_mount_on(target);
    TRY_VOID(bind_directory(driver_.host, data, target, flags));
    if (cover && cover_of(*cover) != Cover::none) restart_containers({cover->device, ""});
    driver_.log.info("published {} at {}", id.text(), target);
    return {};
  }

  /// The next node should find the lock free, but a hung or frozen volume must not keep the pod from being deleted.
  /// The upkeep repeats a release that fails, and logs the error.
  void release_unused(const std::string& volume) const {
    const auto found = driver_.ownerships.find(volume);
    if (found == driver_.ownerships.end()) return;
    result_within(std::chrono::seconds(10), [&ownership = found->second] { return ownership.reconcile(); });
  }

  /// What is wrong with a claim whose mount works, or empty.
  std::string warning_about(const ClaimId& id) const {
    const auto volume = driver_.volumes.find(id.volume);
    if (volume == driver_.volumes.end()) return {};
    const Result<FileDescriptor> root = volume->second.open_if_mounted();
    if (struct statvfs all{}; root && fstatvfs(root->get(), &all) == 0 && all.f_bavail * all.f_frsize < kFullBelowBytes)
      return fmt::format("the volume {} is full; delete files or claims, or run corral grow", id.volume);
    return {};
  }

  /// A mount whose process has exited never works again, so the claim is published again from a new one. That may fail.
  static Result<> detach_if_dead(const std::string& target, const ClaimId& id) {
    const std::optional<MountEntry> mount = mount_under_covers(target);
    if (!mount || !shows_claim(*mount, id.name)) return {};
    // A mount with a process may hang, and is not touched here.
    if (!has_exited(*mount)) return {};
    const Result<unsigned long> flags = mount_flags_at(target);
    if (cover_on(target) != Cover::none || (!flags && flags.error().code() == ENOTCONN))
      TRY_VOID(replace_with_cover(target, Cover::dead));
    return {};
  }

  Driver& driver_;
  RunningCalls changes_;
  RunningCalls measurements_;
};

Result<v1::NodeGetCapabilitiesResponse> node_capabilities(const v1::Empty&) {
  using Rpc = v1::NodeServiceCapability::RPC;
  v1::NodeGetCapabilitiesResponse reply;
  for (const Rpc::Type type :
       {Rpc::GET_VOLUME_STATS, Rpc::VOLUME_CONDITION, Rpc::SINGLE_NODE_MULTI_WRITER, Rpc::VOLUME_MOUNT_GROUP})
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
