/// The command line of mount.corral, as a person, mount(8) or fstab gives it: what to mount where, and the -o options.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/result.h"
#include "fs/control/metrics_endpoint.h"
#include "fs/core/mount_options.h"
#include "fs/mount/events/event_hooks.h"
#include "fs/node/node_settings.h"

namespace corral {

std::string kernel_release();
/// Whether that kernel sends SYNCFS to a mount of type fuseblk, as Linux 6.18 does (fuse_sync_fs() in fs/fuse/inode.c).
bool sends_syncfs(std::string_view kernel_release);
/// The commit interval without the option commit=. It is shorter without SYNCFS, because a mount may lack the stand-in
/// for that (sync_device.h).
Duration default_commit_interval(std::string_view kernel_release);
/// The filesystem's options on the running kernel, before any are given.
MountOptions default_mount_options();

struct MountArguments {
  MountArguments();

  std::string device;
  std::string directory;
  std::string given;           ///< the options of the command line
  std::string volume_options;  ///< those of the volume that are in effect beneath them (volume_options.h)
  MountOptions filesystem = default_mount_options();
  NodeSettings node;
  unsigned long kernel_flags = 0;                ///< MS_* for mount(2)
  std::string security_options;                  ///< SELinux contexts, for mount(2)
  std::optional<unsigned long> remounted_flags;  ///< of the last remount
  bool remount = false;
  bool needs_network = false;   ///< _netdev
  bool users_unmount = false;   ///< users
  bool for_filesystem = false;  ///< options beyond the generic ones of mount(2) were given
  bool writeback_cache = false;
  bool local_locks = false;  ///< fcntl(2) and flock(2) locks hold among this host's processes only
  std::optional<MetricsAddress> metrics;
  std::string event_hooks = EventHooks::kFolder;  ///< folder
  bool rejoin = true;                             ///< a node that the cluster has lost comes back by itself
  bool end_lock_holders = true;                   ///< processes whose locks were lost are killed, not waited for
  bool names_lock_holders = false;                ///< lockholders= was given
  enum class LostWriters { keep, wait, kill };
  LostWriters lost_writers = LostWriters::kill;   ///< what a rejoin does about processes whose changes were lost
  bool strict_coherence = false;                  ///< no handle uses the page cache
  bool files_survive = false;                     ///< requests for guests' disks wait for the next life
  bool restarts = true;                           ///< a successor continues the mount after a crash
  bool demands_restart = false;                   ///< oncrash=restart was given, so a mount that cannot restart fails
  bool follows_client = true;                     ///< see ClientFollower
  bool services = false;                          ///< this node runs services that are written down on the volume
  Duration spin = std::chrono::microseconds(50);  ///< see EventLoop
  std::optional<unsigned> threads;  ///< that carry direct reads and writes; none: as many as suit the host
  /// Options that were understood but change nothing here, to be told to the user.
  std::vector<std::string> without_effect;
  /// What to tell of options that were written for another filesystem.
  std::vector<std::string> remarks;

  /// Takes in an -o argument: comma-separated options, each `name` or `name=value`; the later of two that contradict
  /// each other wins. EINVAL names the option that is unknown or whose value is wrong, and what would be right.
  Result<> add_options(std::string_view options);
  /// Whether a running mount with these arguments can be given the options: those that change nothing, and the generic
  /// ones of mount(2) that are not among `fixed_flags`. EINVAL names the first other.
  Result<> check_remount(std::string_view options, unsigned long fixed_flags = 0) const;
  /// Whether both give the same mount, apart from the generic flags of mount(2) that are not in `flags`.
  bool is_like(const MountArguments& other, unsigned long flags) const;
  /// After the last option: settles what follows from several of them.
  void finish();
  /// The kernel has accepted a remount with these flags.
  void remounted(unsigned long flags);
  /// A comma within quotes belongs to the value (SELinux contexts).
  static std::vector<std::string_view> split_options(std::string_view options);
  /// `security_options` as names and values, without quotes.
  std::vector<std::pair<std::string, std::string>> security_contexts() const;

 private:
  Result<bool> add_foreign_option(std::string_view name, std::string_view value, bool has_value);
  Result<> add_option(std::string_view name, std::string_view value, bool has_value);
  bool set_kernel_flag(std::string_view name);
  bool set_switch(std::string_view name);
  Result<> set_value(std::string_view name, std::string_view value);
};

}  // namespace corral
