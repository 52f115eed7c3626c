#include "fs/mount/options/front_settings.h"

#include <algorithm>

#include <sys/mount.h>
#include <unistd.h>

#include "base/first_line.h"

namespace corral {

FrontSettings front_settings(const MountArguments& arguments, bool clustered) {
  FrontSettings settings;
  // The writeback cache keeps sizes and times in the kernel, where other nodes cannot see them.
  settings.writeback_cache = arguments.writeback_cache && !clustered;
  settings.drop_pages_at_open = arguments.filesystem.atime == AtimePolicy::strictatime;
  settings.directory_atime = (arguments.kernel_flags & MS_NODIRATIME) == 0;
  settings.acl = arguments.filesystem.acl;
  settings.selinux = access("/sys/fs/selinux", F_OK) == 0;
  settings.outlasts_request_timeout = is_set("/proc/sys/fs/fuse/default_request_timeout");
  settings.synchronous = (arguments.kernel_flags & MS_SYNCHRONOUS) != 0;
  settings.synchronous_names = (arguments.kernel_flags & MS_DIRSYNC) != 0;
  settings.strict = arguments.strict_coherence;
  settings.follows_client = arguments.follows_client;
  settings.files_survive = arguments.files_survive && clustered;
  // An ordinary user's record cannot outlive the mount.
  settings.tracks_writers = clustered || geteuid() == 0;
  // Their buffers take at most a quarter of cache=.
  settings.background_requests = static_cast<std::uint16_t>(std::clamp<std::uint64_t>(
      arguments.filesystem.cache_bytes / 4 / kMaxFuseTransferBytes, settings.background_requests, 1024));
  return settings;
}

void adapt_to_kernel(FrontSettings& settings, const Result<KernelTrial>& trial, Logger& log) {
  if (!trial) return log.info("this kernel's FUSE could not be tested: {}", trial.error().describe());
  for (const FailedAssumption& failed : trial->failures())
    log.warning("this kernel {}: {}", failed.behaviour, describe(failed.fallback));
  settings.notification_locks = !trial->needs(Fallback::own_barrier);
  // Without that lock an invalidation could miss a reply that is not applied yet.
  settings.grants_leases = !trial->needs(Fallback::no_leases) && settings.notification_locks;
  settings.trusts_version = !trial->needs(Fallback::older_kernel);
  settings.copies_ranges = !trial->needs(Fallback::no_copy_range);
}

Result<> check_kernel(const Result<KernelTrial>& trial) {
  for (const FailedAssumption& failed : trial.value_or(KernelTrial()).failures())
    if (failed.fallback == Fallback::refuse)
      return fail(ENOTSUP, "this kernel {}: {}", failed.behaviour, describe(failed.fallback));
  return {};
}

}  // namespace corral
