#include "fs/mount/options/mount_arguments.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <functional>
#include <optional>
#include <tuple>
#include <utility>

#include <sys/mount.h>
#include <sys/sysinfo.h>
#include <sys/utsname.h>

#include "base/memory/memory_limit.h"
#include "base/parse_number.h"
#include "base/parse_quantity.h"
#include "fs/mount/options/foreign_options.h"

namespace corral {

namespace {
/// Generic flags of mount(2), with what switches them off.
struct KernelFlag {
  std::string_view name;
  unsigned long set;
  unsigned long clear;
};
constexpr unsigned long kAtimeFlags = MS_NOATIME | MS_RELATIME | MS_STRICTATIME;
constexpr std::array kKernelFlags{
    KernelFlag{"ro", MS_RDONLY, 0},
    KernelFlag{"rw", 0, MS_RDONLY},
    KernelFlag{"suid", 0, MS_NOSUID},
    KernelFlag{"nosuid", MS_NOSUID, 0},
    KernelFlag{"dev", 0, MS_NODEV},
    KernelFlag{"nodev", MS_NODEV, 0},
    KernelFlag{"exec", 0, MS_NOEXEC},
    KernelFlag{"noexec", MS_NOEXEC, 0},
    KernelFlag{"async", 0, MS_SYNCHRONOUS},
    KernelFlag{"sync", MS_SYNCHRONOUS, 0},
    KernelFlag{"dirsync", MS_DIRSYNC, 0},
    KernelFlag{"silent", MS_SILENT, 0},
    KernelFlag{"loud", 0, MS_SILENT},
    KernelFlag{"diratime", 0, MS_NODIRATIME},
    KernelFlag{"nodiratime", MS_NODIRATIME, 0},
    KernelFlag{"nosymfollow", MS_NOSYMFOLLOW, 0},
    KernelFlag{"symfollow", 0, MS_NOSYMFOLLOW},
    KernelFlag{"atime", MS_RELATIME, kAtimeFlags},
    KernelFlag{"noatime", MS_NOATIME, kAtimeFlags},
    KernelFlag{"relatime", MS_RELATIME, kAtimeFlags},
    KernelFlag{"strictatime", MS_STRICTATIME, kAtimeFlags},
    KernelFlag{"norelatime", MS_STRICTATIME, kAtimeFlags},
    KernelFlag{"nostrictatime", MS_RELATIME, kAtimeFlags},
    KernelFlag{"lazytime", MS_LAZYTIME, 0},
    KernelFlag{"nolazytime", 0, MS_LAZYTIME},
};

/// What fstab carries for mount(8), systemd and others, not for the filesystem.
constexpr std::array<std::string_view, 19> kForOthers{
    "defaults", "auto",   "noauto",   "user",   "nouser",     "users",   "owner",  "noowner", "group",  "nogroup",
    "_netdev",  "nofail", "_rnetdev", "nomand", "noiversion", "uhelper", "helper", "loop",    "comment"};

/// GFS2's options that change nothing here: they are kept so that its fstab lines work.
constexpr std::array<std::string_view, 12> kWithoutEffect{
    "barrier",   "nobarrier",   "hostdata", "localcaching",   "rgrplvb",       "norgrplvb",
    "loccookie", "noloccookie", "upgrade",  "statfs_quantum", "quota_quantum", "ignore_local_fs"};

constexpr std::array<std::string_view, 3> kLockProtocols{"lock_corral", "lock_nolock", "lock_dlm"};

constexpr std::array<std::string_view, 4> kSecurity{"context", "fscontext", "defcontext", "rootcontext"};

Result<std::uint64_t> number_between(std::string_view name, std::string_view value, std::uint64_t least,
                                     std::uint64_t most) {
  std::optional<std::uint64_t> number = parse_number(value);
  if (!number || *number < least || *number > most)
    return fail(EINVAL, "option {}={}: the value must be a number from {} to {}", name, value, least, most);
  return *number;
}

Result<std::uint64_t> bytes_of(std::string_view name, std::string_view value) {
  constexpr std::uint64_t kLeast = 4 << 20;
  const std::optional<std::uint64_t> bytes = parse_size(value);
  if (!bytes || *bytes < kLeast)
    return fail(EINVAL, "option {}={}: the value must be a size of 4M or more, in bytes or with K, M, G or T", name,
                value);
  return *bytes;
}

template <class T>
Result<> choose(std::string_view name, std::string_view value, T& into,
                std::initializer_list<std::pair<std::string_view, T>> choices) {
  std::string words;
  for (const auto& [word, choice] : choices) {
    if (word == value) {
      into = choice;
      return {};
    }
    words += (words.empty() ? "" : ", ") + std::string(word);
  }
  return fail(EINVAL, "option {}={}: the value must be one of {}", name, value, words);
}

AtimePolicy atime_policy(unsigned long flags) {
  if ((flags & MS_NOATIME) != 0) return AtimePolicy::noatime;
  return (flags & MS_STRICTATIME) != 0 ? AtimePolicy::strictatime : AtimePolicy::relatime;
}

/// A quarter of the memory of the host or the cgroup, but no more than 1 GiB.
std::uint64_t default_cache_bytes() {
  struct sysinfo info{};
  if (sysinfo(&info) != 0) return MountOptions{}.cache_bytes;
  const std::uint64_t host = std::uint64_t{info.totalram} * info.mem_unit;
  return std::clamp<std::uint64_t>(std::min(host, cgroup_memory_limit().value_or(host)) / 4, 4u << 20, 1u << 30);
}
}  // namespace

MountArguments::MountArguments() {
  filesystem.cache_bytes = default_cache_bytes();
}

std::vector<std::string_view> MountArguments::split_options(std::string_view options) {
  std::vector<std::string_view> split;
  while (!options.empty()) {
    bool quoted = false;
    std::size_t end = 0;
    for (; end < options.size() && (quoted || options[end] != ','); ++end)
      quoted ^= options[end] == '"';
    std::string_view option = options.substr(0, end);
    options.remove_prefix(std::min(end + 1, options.size()));
    if (!option.empty()) split.push_back(option);
  }
  return split;
}

std::string kernel_release() {
  utsname kernel{};
  uname(&kernel);
  return kernel.release;
}

bool sends_syncfs(std::string_view kernel_release) {
  std::pair<unsigned, unsigned> version;
  const char* end = kernel_release.data() + kernel_release.size();
  // NOLINTNEXTLINE(bugprone-suspicious-stringview-data-usage): from_chars() gets both ends.
  const char* dot = std::from_chars(kernel_release.data(), end, version.first).ptr;
  if (dot != end) std::from_chars(dot + 1, end, version.second);
  return version >= std::pair(6U, 18U);
}

Duration default_commit_interval(std::string_view kernel_release) {
  return sends_syncfs(kernel_release) ? MountOptions().commit_interval : std::chrono::seconds(5);
}

MountOptions default_mount_options() {
  MountOptions options;
  options.commit_interval = default_commit_interval(kernel_release());
  return options;
}

std::vector<std::pair<std::string, std::string>> MountArguments::security_contexts() const {
  std::vector<std::pair<std::string, std::string>> contexts;
  for (const std::string_view option : split_options(security_options)) {
    const std::size_t equals = option.find('=');
    if (equals == std::string_view::npos) continue;
    std::string value(option.substr(equals + 1));
    std::erase(value, '"');
    contexts.emplace_back(option.substr(0, equals), std::move(value));
  }
  return contexts;
}

Result<> MountArguments::add_options(std::string_view options) {
  for (const std::string_view option : split_options(options)) {
    std::size_t equals = option.find('=');
    bool has_value = equals != std::string_view::npos;
    std::string_view value = has_value ? option.substr(equals + 1) : std::string_view();
    TRY_VOID(add_option(option.substr(0, equals), value, has_value));
  }
  return {};
}

/// Of another filesystem, or none. False: it is unknown.
Result<bool> MountArguments::add_foreign_option(std::string_view name, std::string_view value, bool has_value) {
  const std::string text = fmt::format("{}{}{}", name, has_value ? "=" : "", value);
  const ForeignOption foreign = find_foreign_option(name, value);
  switch (foreign.fate) {
    case ForeignOption::Fate::unknown:
      return false;
    case ForeignOption::Fate::same:
      if (!foreign.difference.empty()) remarks.push_back(fmt::format("option {}: {}", text, foreign.difference));
      TRY_VOID(add_options(foreign.text));
      return true;
    case ForeignOption::Fate::ignored:
      remarks.push_back(fmt::format("option {} is for another filesystem, and has no effect", text));
      return true;
    case ForeignOption::Fate::refused:
      break;
  }
  return fail(EINVAL, "option {}: {}", text, foreign.text);
}

Result<> MountArguments::add_option(std::string_view name, std::string_view value, bool has_value) {
  needs_network |= name == "_netdev";
  users_unmount |= name == "users";
  if (name.starts_with("x-") || name.starts_with("X-") || std::ranges::contains(kForOthers, name)) return {};
  if (std::ranges::contains(kWithoutEffect, name)) {
    without_effect.emplace_back(name);
    return {};
  }
  if (std::ranges::contains(kSecurity, name)) {
    const std::string context = fmt::format("{}={}", name, value);
    if (!security_options.contains(context)) security_options += (security_options.empty() ? "" : ",") + context;
    return {};
  }
  TRY(const bool foreign, add_foreign_option(name, value, has_value));
  if (foreign) return {};
  if (has_value) {
    for_filesystem = true;
    return set_value(name, value);
  }
  if (set_kernel_flag(name)) return {};
  for_filesystem |= name != "remount";
  if (set_switch(name)) return {};
  // None of those that need a value takes an empty one: it says what is missing.
  return set_value(name, "");
}

bool MountArguments::set_kernel_flag(std::string_view name) {
  for (const KernelFlag& flag : kKernelFlags) {
    if (flag.name != name) continue;
    kernel_flags = (kernel_flags & ~flag.clear) | flag.set;
    return true;
  }
  return false;
}

bool MountArguments::set_switch(std::string_view name) {
  static const std::array<std::pair<std::string_view, void (*)(MountArguments&)>, 26> kSwitches{{
      {"remount", [](MountArguments& a) { a.remount = true; }},
      {"acl", [](MountArguments& a) { a.filesystem.acl = true; }},
      {"noacl", [](MountArguments& a) { a.filesystem.acl = false; }},
      {"provision", [](MountArguments& a) { a.filesystem.provision = true; }},
      {"noprovision", [](MountArguments& a) { a.filesystem.provision = false; }},
      {"discard", [](MountArguments& a) { a.filesystem.discard = true; }},
      {"nodiscard", [](MountArguments& a) { a.filesystem.discard = false; }},
      {"suiddir", [](MountArguments& a) { a.filesystem.suiddir = true; }},
      {"nosuiddir", [](MountArguments& a) { a.filesystem.suiddir = false; }},
      {"debug", [](MountArguments& a) { a.filesystem.debug = true; }},
      {"nodebug", [](MountArguments& a) { a.filesystem.debug = false; }},
      {"spectator", [](MountArguments& a) { a.filesystem.spectator = true; }},
      {"norecovery", [](MountArguments& a) { a.filesystem.spectator = true; }},
      {"quota", [](MountArguments& a) { a.filesystem.quota = QuotaMode::on; }},
      {"noquota", [](MountArguments& a) { a.filesystem.quota = QuotaMode::off; }},
      {"writeback_cache", [](MountArguments& a) { a.writeback_cache = true; }},
      {"localflocks", [](MountArguments& a) { a.local_locks = true; }},
      {"services", [](MountArguments& a) { a.services = true; }},
      {"noservices", [](MountArguments& a) { a.services = false; }},
      {"map", [](MountArguments& a) { a.node.maps_files = true; }},
      {"nomap", [](MountArguments& a) { a.node.maps_files = false; }},
      {"cpu_affinity", [](MountArguments& a) { a.follows_client = true; }},
      {"nocpu_affinity", [](MountArguments& a) { a.follows_client = false; }},
      {"rejoin", [](MountArguments& a) { a.rejoin = true; }},
      {"norejoin", [](MountArguments& a) { a.rejoin = false; }},
      {"nowriteback_cache", [](MountArguments& a) { a.writeback_cache = false; }},
  }};
  for (const auto& [known, apply] : kSwitches) {
    if (known != name) continue;
    apply(*this);
    return true;
  }
  return false;
}

Result<> MountArguments::set_value(std::string_view name, std::string_view value) {
  MountOptions& fs = filesystem;
  if (name == "data")
    return choose(name, value, fs.data, {{"ordered", DataMode::ordered}, {"writeback", DataMode::writeback}});
  if (name == "quota")
    return choose(
        name, value, fs.quota,
        {{"off", QuotaMode::off}, {"account", QuotaMode::account}, {"on", QuotaMode::on}, {"quiet", QuotaMode::on}});
  if (name == "errors")
    return choose(name, value, fs.errors, {{"withdraw", ErrorPolicy::withdraw}, {"panic", ErrorPolicy::panic}});
  if (name == "coherence") return choose(name, value, strict_coherence, {{"cached", false}, {"strict", true}});
  if (name == "onloss") return choose(name, value, files_survive, {{"error", false}, {"wait", true}});
  if (name == "oncrash") demands_restart = value == "restart";
  if (name == "lockholders") names_lock_holders = true;
  if (name == "oncrash") return choose(name, value, restarts, {{"abort", false}, {"restart", true}});
  if (name == "lostwriters")
    return choose(name, value, lost_writers,
                  {{"keep", LostWriters::keep}, {"wait", LostWriters::wait}, {"kill", LostWriters::kill}});
  if (name == "lockholders") return choose(name, value, end_lock_holders, {{"wait", false}, {"kill", true}});
  if (name == "lockproto" || name == "locktable") {
    if (value.empty()) return fail(EINVAL, "option {}: a value is missing", name);
    if (name == "lockproto" && !std::ranges::contains(kLockProtocols, value))
      return fail(EINVAL,
                  "option lockproto={}: unknown lock protocol; leave the option out, or use lockproto=lock_nolock to "
                  "mount the volume on this host alone",
                  value);
    (name == "lockproto" ? fs.lock_protocol : fs.lock_table) = value;
    return {};
  }
  if (name == "node" || name == "addr") {
    if (value.empty()) return fail(EINVAL, "option {}: a value is missing", name);
    if (name == "node")
      node.name = value;
    else if (std::ranges::find(node.addresses, value) == node.addresses.end())
      node.addresses.emplace_back(value);
    return {};
  }
  if (name == "events") {
    if (value.empty() || value.front() != '/')
      return fail(EINVAL, "option {}={}: the value must be the absolute path of a directory", name, value);
    event_hooks = value;
    return {};
  }
  if (name == "recovery_hook") {
    if (!value.starts_with('/'))
      return fail(EINVAL, "option {}={}: the value must be the absolute path of an executable", name, value);
    node.recovery_hook.path = value;
    return {};
  }
  if (name == "recovery_hook_timeout") {
    const std::uint64_t seconds = parse_whole_seconds(value).value_or(0);
    if (seconds < 1 || seconds > 600)
      return fail(EINVAL, "option {}={}: the value must be a time from 1 to 600 seconds", name, value);
    node.recovery_hook.timeout = std::chrono::seconds(seconds);
    return {};
  }
  if (name == "port") {
    TRY(std::uint64_t number, number_between(name, value, 1, 65535));
    node.port = static_cast<std::uint16_t>(number);
    return {};
  }
  if (name == "commit") {
    const std::uint64_t seconds = parse_whole_seconds(value).value_or(0);
    if (seconds < 1 || seconds > 3600)
      return fail(EINVAL, "option {}={}: the value must be a number from 1 to 3600", name, value);
    fs.commit_interval = std::chrono::seconds(seconds);
    return {};
  }
  if (name == "statfs_percent") {
    TRY(std::uint64_t percent, number_between(name, value, 0, 100));
    fs.statfs_percent = static_cast<std::uint32_t>(percent);
    return {};
  }
  if (name == "cache") {
    TRY(fs.cache_bytes, bytes_of(name, value));
    return {};
  }
  if (name == "metrics") {
    TRY(metrics, MetricsAddress::parse(std::string(value)));
    return {};
  }
  if (name == "threads") {
    TRY(std::uint64_t count, number_between(name, value, 0, 64));
    threads = static_cast<unsigned>(count);
    return {};
  }
  if (name == "spin") {
    TRY(std::uint64_t microseconds, number_between(name, value, 0, 1000));
    spin = std::chrono::microseconds(microseconds);
    return {};
  }
  return fail(EINVAL, "unknown mount option \"{}{}{}\"", name, value.empty() ? "" : "=", value);
}

bool MountArguments::is_like(const MountArguments& other, unsigned long flags) const {
  const auto settings = [](const MountArguments& a) {
    return std::tie(a.filesystem, a.node, a.security_options, a.writeback_cache, a.local_locks, a.metrics,
                    a.event_hooks, a.rejoin, a.services, a.spin, a.threads, a.files_survive, a.follows_client,
                    a.strict_coherence, a.restarts, a.lost_writers, a.end_lock_holders);
  };
  // relatime is the default, and the last two flags have no effect.
  const unsigned long compared = flags & ~static_cast<unsigned long>(MS_RELATIME | MS_SILENT | MS_LAZYTIME);
  return settings(*this) == settings(other) && ((kernel_flags ^ other.kernel_flags) & compared) == 0;
}

Result<> MountArguments::check_remount(std::string_view options, unsigned long fixed_flags) const {
  MountArguments changed = *this;
  TRY_VOID(changed.add_options(options));
  if (is_like(changed, fixed_flags)) return {};
  std::string_view culprit = options;
  for (const std::string_view option : split_options(options)) {
    changed = *this;
    TRY_VOID(changed.add_options(option));
    if (is_like(changed, fixed_flags)) continue;
    culprit = option;
    break;
  }
  return fail(EINVAL, "option {}: this cannot change while the volume is mounted: unmount it, and mount it again",
              culprit);
}

void MountArguments::finish() {
  if (filesystem.spectator) kernel_flags |= MS_RDONLY;
  filesystem.read_only = (kernel_flags & MS_RDONLY) != 0;
  filesystem.lazytime = (kernel_flags & MS_LAZYTIME) != 0;
  filesystem.atime = atime_policy(kernel_flags);
}

/// The kernel keeps dirsync, and the atime flags unless one of them is given (path_mount() in fs/namespace.c).
void MountArguments::remounted(unsigned long flags) {
  constexpr unsigned long kAllAtimeFlags = kAtimeFlags | MS_NODIRATIME;
  const unsigned long kept = MS_DIRSYNC | ((flags & kAllAtimeFlags) == 0 ? kAllAtimeFlags : 0);
  kernel_flags = (kernel_flags & kept) | (flags & ~kept);
  remounted_flags = kernel_flags;
  filesystem.atime = atime_policy(kernel_flags);
}

}  // namespace corral
