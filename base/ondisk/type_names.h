/// The names of the metadata block types.
#pragma once

#include <string>
#include <string_view>

#include "base/ondisk/layout.h"

namespace corral::ondisk {

/// For block listings, such as "leaf" or "type 77".
std::string describe_type(MetaType type);
/// For error messages, which also give the number. For example "directory leaf" or "unknown".
std::string_view type_name(MetaType type);

}  // namespace corral::ondisk
