#include "fs/fuse/requests/open_permission.h"

#include <algorithm>
#include <fstream>
#include <iterator>
#include <sstream>
#include <string>

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/capability.h>
#include <linux/posix_acl.h>
#include <sys/stat.h>

#include "base/first_line.h"
#include "base/parse_number.h"
#include "base/process/process_state.h"
#include "fs/fuse/kernel/caller_groups.h"

namespace corral {

namespace {

/// See build_open_flags() in fs/open.c.
unsigned access_wanted(std::uint32_t flags) {
  const std::uint32_t mode = flags & O_ACCMODE;
  return (mode != O_WRONLY ? ACL_READ : 0) | (mode != O_RDONLY || (flags & O_TRUNC) != 0 ? ACL_WRITE : 0);
}

/// fs.protected_regular, as in may_create_in_sticky(). No capability overrides it.
Result<> check_sticky_directory(const OpenAttempt& attempt) {
  const Attributes& directory = attempt.directory;
  const bool is_foreign = attempt.file.uid != attempt.caller.uid && attempt.file.uid != directory.uid;
  if (!is_foreign || (directory.mode & S_ISVTX) == 0 || (directory.mode & (S_IWOTH | S_IWGRP)) == 0) return {};
  if (!attempt.protected_regular) return fail(ESTALE);
  const unsigned level_that_refuses = (directory.mode & S_IWOTH) != 0 ? 1 : 2;
  if (*attempt.protected_regular >= level_that_refuses) return fail(EACCES);
  return {};
}

/// The kernel ignores an ACL whose mask is empty (acl_permission_check()).
std::vector<AclEntry> entries_in_effect(const OpenAttempt& attempt) {
  const std::uint32_t mode = attempt.file.mode;
  if (attempt.acl && (mode & S_IRWXG) != 0) return attempt.acl->entries();
  return {{ACL_GROUP_OBJ, static_cast<std::uint16_t>(mode >> 3 & 7), 0}};
}

/// The access check algorithm of acl(5). Without credentials, it must succeed whatever the supplementary groups are.
bool mode_or_acl_grants(const OpenAttempt& attempt, unsigned wanted) {
  const Attributes& file = attempt.file;
  const auto grants = [wanted](unsigned permissions) { return (permissions & wanted) == wanted; };
  if (file.uid == attempt.caller.uid) return grants(file.mode >> 6);
  const unsigned mask = file.mode >> 3;
  bool others_apply = true;
  for (const AclEntry& entry : entries_in_effect(attempt)) {
    const bool granted = grants(entry.permissions & mask);
    if (entry.tag == ACL_USER && entry.id == attempt.caller.uid) return granted;
    if (entry.tag != ACL_GROUP_OBJ && entry.tag != ACL_GROUP) continue;
    const std::uint32_t group = entry.tag == ACL_GROUP ? entry.id : file.gid;
    const bool is_member = group == attempt.caller.gid ||
                           (attempt.credentials && std::ranges::count(attempt.credentials->groups, group) != 0);
    if (is_member && granted) return true;
    if (!granted && (is_member || !attempt.credentials)) others_apply = false;
  }
  return others_apply && grants(file.mode);
}

/// Nobody may write a file whose owner or group the mount does not map (HAS_UNMAPPED_ID() in inode_permission()). The
/// caller's and the directory's are mapped, because the kernel has allowed the CREATE.
bool ids_are_mapped(const OpenAttempt& attempt) {
  const Attributes& file = attempt.file;
  return !attempt.may_be_idmapped || attempt.credentials ||
         ((file.uid == attempt.caller.uid || file.uid == attempt.directory.uid) &&
          (file.gid == attempt.caller.gid || file.gid == attempt.directory.gid));
}

std::istringstream status_line(std::string_view status, std::string_view title) {
  const std::size_t begin = status.find(title);
  if (begin == std::string_view::npos) return {};
  status.remove_prefix(begin + title.size());
  return std::istringstream(std::string(status.substr(0, status.find('\n'))));
}

bool caller_maps_id(const Caller& caller, std::string_view file, std::uint32_t id) {
  const auto map_of = [file](const std::string& process) {
    std::ostringstream text;
    text << std::ifstream(fmt::format("/proc/{}/{}", process, file)).rdbuf();
    return text.str();
  };
  const std::string own_map = map_of("self");
  // A kernel without user namespaces has no such files.
  return own_map.empty() || maps_id(map_of(std::to_string(caller.pid)), own_map, id);
}

}  // namespace

bool owner_may_open(const Caller& caller, std::uint32_t flags, const Attributes& file) {
  const unsigned wanted = access_wanted(flags);
  return file.uid == caller.uid && file.gid == caller.gid && (file.mode >> 6 & wanted) == wanted;
}

/// The order is that of do_open() and may_open(), and the capabilities are those of generic_permission().
Result<> check_open(const OpenAttempt& attempt) {
  TRY_VOID(check_sticky_directory(attempt));
  const auto capable = [&attempt](unsigned capability) {
    return attempt.credentials && (attempt.credentials->capabilities >> capability & 1) != 0;
  };
  const unsigned wanted = access_wanted(attempt.flags);
  if ((wanted & ACL_WRITE) != 0 && !ids_are_mapped(attempt)) return fail(ESTALE);
  const bool overrides = capable(CAP_DAC_OVERRIDE) || (wanted == ACL_READ && capable(CAP_DAC_READ_SEARCH));
  if (!overrides && !mode_or_acl_grants(attempt, wanted)) return fail(attempt.credentials ? EACCES : ESTALE);
  if ((attempt.flags & O_NOATIME) != 0 && attempt.file.uid != attempt.caller.uid && !capable(CAP_FOWNER))
    return fail(attempt.credentials ? EPERM : ESTALE);
  return {};
}

std::optional<OpenerCredentials> parse_credentials(std::string_view status, const Caller& caller) {
  Caller shown{.uid = ~caller.uid, .gid = ~caller.gid, .pid = 0, .umask = 0};
  find_ids(status, shown);
  OpenerCredentials credentials;
  if (shown.uid != caller.uid || shown.gid != caller.gid ||
      !(status_line(status, "\nCapEff:") >> std::hex >> credentials.capabilities))
    return std::nullopt;
  std::istringstream groups = status_line(status, "\nGroups:");
  credentials.groups.assign(std::istream_iterator<std::uint32_t>(groups), {});
  return credentials;
}

/// The second column has the reader's IDs, unless the reader is in that namespace itself (user_namespaces(7)).
bool maps_id(std::string_view map, std::string_view own_map, std::uint32_t id) {
  std::istringstream lines{std::string(map)};
  for (std::uint64_t inside = 0, outside = 0, count = 0; lines >> inside >> outside >> count;) {
    const std::uint64_t first = map == own_map ? inside : outside;
    if (first <= id && id < first + count) return true;
  }
  return false;
}

void read_host_facts(OpenAttempt& attempt) {
  const Caller& caller = attempt.caller;
  if ((attempt.directory.mode & S_ISVTX) != 0)
    attempt.protected_regular = parse_number<unsigned>(first_line("/proc/sys/fs/protected_regular"));
  if (caller.pid != 0) attempt.credentials = parse_credentials(process_status(std::to_string(caller.pid)), caller);
  if (!attempt.credentials || attempt.credentials->capabilities == 0) return;
  // A capability counts only for files whose IDs its user namespace maps (capable_wrt_inode_uidgid()). CAP_FOWNER needs
  // only the owner (inode_owner_or_capable()).
  if (!caller_maps_id(caller, "uid_map", attempt.file.uid))
    attempt.credentials->capabilities = 0;
  else if (!caller_maps_id(caller, "gid_map", attempt.file.gid))
    attempt.credentials->capabilities &= std::uint64_t{1} << CAP_FOWNER;
}

}  // namespace corral
