/// corral config set on a volume that nodes have mounted. It writes the header, which every node reads with each scan,
/// and then watches their slots to say where the change is in effect.
#pragma once

#include <string>

#include "base/result.h"

namespace corral {

/// The setting must be one of cluster::can_change_online(). Returns `busy`, the reason why the volume could not be had
/// exclusively, if no member is alive.
Result<> change_setting_online(const std::string& device, const std::string& name, const std::string& value,
                               Error busy);

}  // namespace corral
