/// The name of the system file that holds the cluster area (dlm/cluster/area/area_format.h).
#pragma once

#include <string_view>

namespace corral::ondisk {

inline constexpr std::string_view kClusterFileName = "corral_cluster";

}  // namespace corral::ondisk
