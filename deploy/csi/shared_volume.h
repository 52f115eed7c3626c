/// One Corral volume on this host: its mount, the mount's program, and the spare journals for nodes that come later.
/// The mount table is the only state, so a new driver finds the mounts of the last one.
#pragma once

#include <atomic>
#include <cstdint>
#include <future>
#include <map>
#include <mutex>
#include <optional>
#include <string>

#include "base/log.h"
#include "base/mount_table.h"
#include "deploy/csi/configuration.h"
#include "deploy/csi/host.h"
#include "fs/control/reports/status.h"

namespace corral::csi {

/// Why the process of a Corral mount cannot serve requests. It is empty for a healthy mount. This never hangs.
std::string mount_problem(const MountEntry& mount);

/// Whether the mount with this device number says that its file locks are void. False if it does not reply.
bool has_lost_incarnation(dev_t device);
/// Whether no process serves the mount any more. This does not touch the mount.
bool has_exited(const MountEntry& mount);

class SharedVolume {
 public:
  SharedVolume(const Host& host, VolumeSettings settings, std::string node, const Logger& log);

  const VolumeSettings& settings() const { return settings_; }
  const std::string& mount_point() const { return mount_point_; }
  const std::string& node() const { return node_; }
  const Host& host() const { return host_; }
  const Logger& log() const { return log_; }
  /// This node's name in the volume's cluster.
  std::string member_name() const;
  /// The directory of the volume's PublishedClaims.
  std::string published_directory() const { return host_.path("published/" + settings_.name); }

  /// Opens the volume's root directory, and mounts the volume first if need be. Any thread may call it. It fails
  /// with UNAVAILABLE if the mount takes long, and that continues.
  Result<FileDescriptor> open_root();
  Result<FileDescriptor> open_if_mounted() const;

  /// Why this node cannot use the volume, or empty. It repeats a mount that has failed, and may hang with the disk.
  std::string problem();

  Result<std::uint64_t> incarnation() const;
  /// The names of the nodes that may still write to the volume, by incarnation.
  using Members = std::map<std::uint64_t, std::string>;
  Result<Members> members() const;
  /// Whether the disk shows that this node of Kubernetes has to join before it can write again.
  Result<bool> is_out_of_cluster(const std::string& node) const;

  /// The mount's reply on its control socket. Fails with ENOENT without a mount. It never hangs, nor do the next two.
  Result<reports::Status> local_status() const;
  /// The fields of volumes.json that take effect only at the next mount. None if the mount does not reply.
  std::optional<std::vector<std::string>> changed_fields() const;
  /// In OpenMetrics' text format. There are none without a mount.
  Result<std::string> metrics() const;

  /// Whether the volume is mounted here and this node leads its cluster. The leader does the periodic work, which is
  /// harmless if two nodes do it.
  bool leads() const { return led_view().has_value(); }

  /// On the leader, adds journals until two are free. A node cannot add the journal that it needs to mount. One thread
  /// calls this periodically, and it reads the disk only after the membership has changed.
  Result<> keep_spare_journals();

  /// Stores the configured failure timeout when this node becomes the leader. One thread calls this periodically.
  Result<> apply_failure_timeout();

  /// Fails if the mount process is of a release that this driver does not support.
  Result<> check_release() const;

  /// Runs `corral upgrade` if the mount's program is not the installed one.
  Result<> upgrade_mount() const;

 private:
  Result<> mount() const;
  std::string mount_options() const;
  /// The view's number, if this node is its leader.
  std::optional<std::uint64_t> led_view() const;

  const Host& host_;
  VolumeSettings settings_;
  std::string node_;
  std::string mount_point_;
  Logger log_;
  std::mutex mutex_;
  std::shared_future<Result<>> mounting_;  ///< the last attempt; its callers share its outcome
  std::atomic<bool> mount_failed_ = false;
  std::uint64_t view_with_spares_ = 0;
  bool has_applied_timeout_ = false;
};

}  // namespace corral::csi
