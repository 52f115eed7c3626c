/// Decides whether open(O_CREAT) may open a regular file that exists already.
///
/// The kernel normally decides that, but it checks nothing after a CREATE (FMODE_CREATED in do_open(), fs/namei.c). A
/// CREATE that finds another node's new file therefore needs the same checks here. Security modules still see the open
/// (security_file_open()). Where a fact is unknown, the result is ESTALE, which hands the decision back to the kernel.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "fs/core/attributes/acl.h"
#include "fs/core/operations/types.h"

namespace corral {

/// The credentials that a FUSE request omits.
struct OpenerCredentials {
  std::vector<std::uint32_t> groups;
  std::uint64_t capabilities = 0;  ///< the effective ones, or 0 if they do not apply to the file
};

struct OpenAttempt {
  Caller caller;
  std::uint32_t flags = 0;
  Attributes file;
  Attributes directory;
  std::optional<Acl> acl;
  std::optional<OpenerCredentials> credentials;
  std::optional<unsigned> protected_regular;  ///< the sysctl
  bool may_be_idmapped = false;               ///< the kernel allows idmapped mounts of this filesystem
};

/// True if the caller owns the file and may open it, whatever the other facts are.
bool owner_may_open(const Caller& caller, std::uint32_t flags, const Attributes& file);
/// Fails with EACCES or EPERM where the kernel would, and with ESTALE if the facts do not decide.
Result<> check_open(const OpenAttempt& attempt);

/// Fills in `credentials` and `protected_regular` from /proc, as far as they can be read.
void read_host_facts(OpenAttempt& attempt);
/// Parses /proc/PID/status. Empty if its fsuid or fsgid is not the request's. The request then came through an idmapped
/// mount or with borrowed credentials, and the groups and capabilities may not apply.
std::optional<OpenerCredentials> parse_credentials(std::string_view status, const Caller& caller);
/// Whether a user namespace maps an ID. `map` is its uid_map or gid_map, and `own_map` is this process's.
bool maps_id(std::string_view map, std::string_view own_map, std::uint32_t id);

}  // namespace corral
