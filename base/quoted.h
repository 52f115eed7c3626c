/// Text of unknown origin for messages.
#pragma once

#include <string>
#include <string_view>

namespace corral {

/// In double quotes, for a terminal and one line: control characters, quotes, backslashes and what is no UTF-8 stand as
/// \xNN.
std::string quoted(std::string_view text);

/// The same without quotes, and quotes and backslashes stay. Escaping a text twice changes nothing more.
std::string escaped(std::string_view text);

bool is_utf8(std::string_view text);

}  // namespace corral
