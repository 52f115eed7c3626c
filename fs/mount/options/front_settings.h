/// Derives the FUSE server's settings from the mount options, the host and the kernel's trial.
#pragma once

#include "fs/fuse/kernel/kernel_assumptions.h"
#include "fs/fuse/kernel/settings.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

FrontSettings front_settings(const MountArguments& arguments, bool clustered);
/// For a cluster mount. It logs each assumption that has failed.
void adapt_to_kernel(FrontSettings& settings, const Result<KernelTrial>& trial, Logger& log);
/// Fails if no setting makes a cluster mount safe on this kernel.
Result<> check_kernel(const Result<KernelTrial>& trial);

}  // namespace corral
