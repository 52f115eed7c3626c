#include "base/quoted.h"

#include <boost/locale/utf.hpp>
#include <fmt/format.h>

namespace corral {

namespace {
namespace utf = boost::locale::utf;

bool is_character(utf::code_point point) {
  return point != utf::illegal && point != utf::incomplete;
}

std::string escape(std::string_view text, std::string_view also) {
  std::string result;
  for (auto at = text.begin(); at != text.end();) {
    const auto begin = at;
    const utf::code_point point = utf::utf_traits<char>::decode(at, text.end());
    // The embeddings, overrides and isolates of Unicode's bidirectional algorithm would reorder the rest of the line.
    const bool reorders = (point >= 0x202a && point <= 0x202e) || (point >= 0x2066 && point <= 0x2069);
    const bool control = point < 0x20 || (point >= 0x7f && point < 0xa0) || reorders;
    if (is_character(point) && !control && !also.contains(*begin)) {
      result.append(begin, at);
      continue;
    }
    at = begin + 1;
    result += fmt::format("\\x{:02x}", static_cast<unsigned char>(*begin));
  }
  return result;
}
}  // namespace

std::string quoted(std::string_view text) {
  return '"' + escape(text, "\"\\") + '"';
}

std::string escaped(std::string_view text) {
  return escape(text, {});
}

bool is_utf8(std::string_view text) {
  for (auto at = text.begin(); at != text.end();)
    if (!is_character(utf::utf_traits<char>::decode(at, text.end()))) return false;
  return true;
}

}  // namespace corral
