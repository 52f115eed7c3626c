#include "fs/mount/options/volume_options.h"

#include <algorithm>
#include <array>

#include <fmt/ranges.h>
#include <sys/mount.h>

#include "base/parse_number.h"
#include "dlm/cluster/program_version.h"

namespace corral {

namespace {
using LostWriters = MountArguments::LostWriters;

constexpr auto kStorable = std::to_array<std::string_view>(
    {"oncrash",   "onloss",      "lockholders",  "lostwriters",    "rejoin",     "norejoin", "acl",     "noacl",
     "quota",     "noquota",     "data",         "errors",         "coherence",  "sync",     "dirsync", "noatime",
     "relatime",  "strictatime", "nodiratime",   "nosuid",         "nodev",      "noexec",   "discard", "nodiscard",
     "provision", "noprovision", "cpu_affinity", "nocpu_affinity", "nosymfollow"});
/// These are storable too. Their defaults depend on the host, so they are shown only if they were given.
constexpr auto kTuning = std::to_array<std::string_view>({"commit", "cache", "threads", "spin", "statfs_percent"});

std::string_view name_of_option(std::string_view option) {
  return option.substr(0, option.find('='));
}

std::string_view lost_writers_option(LostWriters writers) {
  if (writers == LostWriters::keep) return "lostwriters=keep";
  return writers == LostWriters::wait ? "lostwriters=wait" : "lostwriters=kill";
}

/// The options without those of that name, and with this one.
std::string with_option(std::string_view options, std::string_view added) {
  std::vector<std::string_view> all = MountArguments::split_options(options);
  std::erase_if(all, [added](std::string_view option) { return name_of_option(option) == name_of_option(added); });
  all.push_back(added);
  return fmt::format("{}", fmt::join(all, ","));
}

std::string cut_to_slot(std::string options) {
  constexpr std::string_view kMore = ",...";
  if (options.size() <= cluster::kMostSlotOptionsBytes) return options;
  options.resize(options.rfind(',', cluster::kMostSlotOptionsBytes - kMore.size()));
  return options.append(kMore);
}
}  // namespace

Result<> check_volume_options(std::string_view options) {
  MountArguments arguments;
  for (const std::string_view option : MountArguments::split_options(options)) {
    const std::string_view name = name_of_option(option);
    if (std::ranges::count(kStorable, name) + std::ranges::count(kTuning, name) == 0)
      return fail(EINVAL,
                  "mount-options: a volume cannot store \"{}\": give a profile (database, vm or files) or options that "
                  "corral-config(8) lists, and give any other to mount on each node",
                  option);
    TRY_VOID(arguments.add_options(option));
  }
  if (arguments.demands_restart && !arguments.rejoin)
    return fail(EINVAL, "mount-options: oncrash=restart contradicts norejoin");
  return {};
}

Result<MountArguments> with_volume_options(const MountArguments& arguments, std::string_view options) {
  TRY_VOID(check_volume_options(options));
  MountArguments alone;
  TRY_VOID(alone.add_options(arguments.given));
  MountArguments both;
  TRY_VOID(both.add_options(options));
  // A stored option must not fail a mount that cannot restart.
  both.demands_restart = false;
  if (alone.demands_restart) both.rejoin = true;
  TRY_VOID(both.add_options(arguments.given));
  both.device = arguments.device;
  both.directory = arguments.directory;
  both.needs_network |= arguments.needs_network;
  both.for_filesystem = alone.for_filesystem;
  both.given = arguments.given;
  both.volume_options = options;
  both.finish();
  return both;
}

std::string describe_options(const MountArguments& arguments) {
  const MountOptions& fs = arguments.filesystem;
  const auto flag = [&arguments](unsigned long bit) { return (arguments.kernel_flags & bit) != 0; };
  const auto choices = std::to_array<std::pair<bool, std::string_view>>({
      {flag(MS_RDONLY), "ro"},
      {arguments.local_locks, "localflocks"},
      {!fs.acl, "noacl"},
      {fs.quota == QuotaMode::on, "quota=on"},
      {fs.quota == QuotaMode::account, "quota=account"},
      {!arguments.restarts, "oncrash=abort"},
      {!arguments.rejoin, "norejoin"},
      {!arguments.end_lock_holders, "lockholders=wait"},
      {arguments.lost_writers != LostWriters::kill, lost_writers_option(arguments.lost_writers)},
      {arguments.files_survive, "onloss=wait"},
      {arguments.strict_coherence, "coherence=strict"},
      {flag(MS_SYNCHRONOUS), "sync"},
      {flag(MS_DIRSYNC), "dirsync"},
      {fs.data == DataMode::writeback, "data=writeback"},
      {fs.errors == ErrorPolicy::panic, "errors=panic"},
      {arguments.services, "services"},
      {arguments.node.maps_files, "map"},
      {fs.atime == AtimePolicy::noatime, "noatime"},
      {fs.atime == AtimePolicy::strictatime, "strictatime"},
      {flag(MS_NODIRATIME), "nodiratime"},
      {flag(MS_NOSUID), "nosuid"},
      {flag(MS_NODEV), "nodev"},
      {flag(MS_NOEXEC), "noexec"},
      {flag(MS_NOSYMFOLLOW), "nosymfollow"},
      {fs.suiddir, "suiddir"},
      {fs.discard, "discard"},
      {fs.provision, "provision"},
      {arguments.writeback_cache, "writeback_cache"},
      {!arguments.follows_client, "nocpu_affinity"},
  });
  std::string options;
  for (const auto& [is_set, option] : choices)
    if (is_set) options = with_option(options, option);
  const std::string typed = arguments.volume_options + ',' + arguments.given;
  for (const std::string_view option : MountArguments::split_options(typed)) {
    const bool is_plain = std::ranges::all_of(option, [](char c) { return c > ' ' && c <= '~'; });
    if (is_plain && std::ranges::count(kTuning, name_of_option(option)) != 0) options = with_option(options, option);
  }
  return options;
}

/// Only a rejoin reads the two options that change at once.
cluster::SlotSettings follow_volume_options(MountArguments& running, std::string_view options) {
  cluster::SlotSettings said{.release = cluster::release_version().substr(0, cluster::kMostReleaseBytes)};
  const Result<MountArguments> wanted = with_volume_options(running, options);
  if (wanted && wanted->end_lock_holders != running.end_lock_holders) {
    running.end_lock_holders = wanted->end_lock_holders;
    running.volume_options =
        with_option(running.volume_options, running.end_lock_holders ? "lockholders=kill" : "lockholders=wait");
  }
  if (wanted && wanted->lost_writers != running.lost_writers) {
    running.lost_writers = wanted->lost_writers;
    running.volume_options = with_option(running.volume_options, lost_writers_option(running.lost_writers));
  }
  // `running` itself may differ by a remount, or by the default size of its cache.
  const Result<MountArguments> in_effect = with_volume_options(running, running.volume_options);
  said.needs_mount = !wanted || !in_effect || !(wanted->is_like(*in_effect, ~0UL) || wanted->is_like(running, ~0UL));
  said.overrides = wanted && !wanted->check_remount(options, ~0UL);
  said.mount_options = cut_to_slot(describe_options(running));
  return said;
}

std::string save_options(const MountArguments& arguments) {
  const std::string flags = arguments.remounted_flags ? std::to_string(*arguments.remounted_flags) : "";
  return flags + '\n' + arguments.volume_options;
}

Result<MountArguments> restore_options(const MountArguments& arguments, std::string_view saved) {
  const std::size_t end = saved.find('\n');
  if (end == std::string_view::npos) return fail(EPROTO, "the mount's saved options are damaged");
  TRY(MountArguments restored, with_volume_options(arguments, saved.substr(end + 1)));
  if (const auto flags = parse_number(saved.substr(0, end))) restored.remounted(*flags);
  return restored;
}

}  // namespace corral
