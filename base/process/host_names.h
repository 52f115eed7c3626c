/// Lookups of the host name, other hosts, users and groups. All but the first may block on a name server.
///
/// A static binary must not load the NSS modules in /etc/nsswitch.conf, because they are built for the host's libc. It
/// uses the built-in files and DNS sources (glibc 2.34 and later), and runs getent(1) for the rest, such as LDAP and
/// mDNS.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"

namespace corral {

Result<std::string> host_name();

enum class Accounts { users, groups };

/// Returns an empty string if the ID is unknown.
std::string name_of_account(Accounts kind, std::uint32_t id);
std::optional<std::uint32_t> id_of_account(Accounts kind, const std::string& name);

/// Returns the host's numeric address, or EHOSTUNREACH with the reason.
Result<std::string> address_of_host(const std::string& host);

/// Returns the fields of getent(1)'s first output line, split at `separator`. The result is empty if there is no match
/// or no getent.
std::vector<std::string> ask_getent(const std::string& database, const std::string& key, char separator);

}  // namespace corral
