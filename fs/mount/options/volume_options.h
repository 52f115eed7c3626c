/// The mount options that are stored on the volume (the setting mount-options), and those that result on one node.
///
/// The volume's options come before the command line's, so the command line wins. Whoever can write to the disk can
/// change them. They are therefore limited to a list of options that run no program, name no address or path, and
/// grant nothing.
#pragma once

#include <string>
#include <string_view>

#include "dlm/cluster/area/area_format.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

/// EINVAL names the first option that is wrong, or that a volume cannot store.
Result<> check_volume_options(std::string_view options);

/// The finished arguments for the same command line on a volume with these options.
Result<MountArguments> with_volume_options(const MountArguments& arguments, std::string_view options);

/// The options in effect that are no defaults, with those first on which other nodes depend.
std::string describe_options(const MountArguments& arguments);

/// Gives a running mount what can change at once of the volume's current options. Returns what its slot should say.
cluster::SlotSettings follow_volume_options(MountArguments& running, std::string_view options);

/// What a process that continues the mount cannot tell from its command line: the volume's options in effect, and the
/// flags of a remount. See "Handover" in docs/internals/SPEC.md.
std::string save_options(const MountArguments& arguments);
Result<MountArguments> restore_options(const MountArguments& arguments, std::string_view saved);

}  // namespace corral
