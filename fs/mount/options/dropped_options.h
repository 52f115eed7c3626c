/// The options that mount(8) keeps from its helper. It turns the generic options into flags and back, which drops those
/// that only clear a flag, such as exec and async (fix_optstr() in libmount/src/context_mount.c, util-linux 2.38). They
/// must still win over the options on the volume, so they are read where mount(8) has read them.
#pragma once

#include <string>

namespace corral {

/// Whether this process is the helper of mount(8).
bool is_called_by_mount();

/// Those on the command line of this process's parent, after those of the fstab entry for `directory` if that command
/// uses it. Empty unless the parent is mount(8).
std::string options_dropped_by_parent(const std::string& directory);

}  // namespace corral
