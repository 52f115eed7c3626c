/// The addresses that services have on this host at the moment. A node must not take them for its own.
///
/// A service's guard records each address in a file before it adds the address, and deletes the file after it has
/// removed the address (fs/services/service_addresses.h). Each line has an address with its prefix length, and an
/// interface.
#pragma once

#include <set>
#include <string>

#include "dlm/cluster/area/area_format.h"

namespace corral {

inline constexpr const char* kFloatingAddressNotes = "/run/corral/addresses";

/// Addresses belong to a network namespace, so a file's name is this prefix and the guard's PID.
std::string floating_note_prefix();

/// Call this before and after listing the interfaces, because a service may start or stop in between.
std::set<cluster::Address> floating_addresses();

}  // namespace corral
