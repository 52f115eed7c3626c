/// The names of the metadata block types.
#pragma once

#include <string>
#include <string_view>

#include "ondisk/layout.h"

namespace corral::ondisk {

/// For listings of blocks: such as "leaf", or "type 77".
std::string describe_type(MetaType type);
/// For errors, which give the number beside it: such as "directory leaf", or "unknown".
std::string_view type_name(MetaType type);

}  // namespace corral::ondisk
