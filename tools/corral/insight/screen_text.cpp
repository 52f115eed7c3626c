#include "tools/corral/insight/screen_text.h"

#include <ranges>
#include <vector>

#include <fmt/format.h>

#include "base/quoted.h"

namespace corral {

namespace {
struct Glyph {
  std::string_view bytes;
  std::size_t columns;
};

/// The text is valid UTF-8. Every character from U+1000 on counts as wide, so a line may be short but never wraps.
std::vector<Glyph> glyphs_of(std::string_view text) {
  std::vector<Glyph> glyphs;
  while (!text.empty()) {
    const auto lead = static_cast<unsigned char>(text.front());
    const std::size_t length = lead < 0x80 ? 1 : lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : 4;
    glyphs.push_back({text.substr(0, length), lead > 0xe0 ? 2u : 1u});
    text.remove_prefix(length);
  }
  return glyphs;
}

std::size_t columns_of(std::string_view text) {
  std::size_t columns = 0;
  for (const Glyph& glyph : glyphs_of(text))
    columns += glyph.columns;
  return columns;
}

/// How many bytes of the glyphs fit.
template <class Glyphs>
std::size_t bytes_within(const Glyphs& glyphs, std::size_t columns) {
  std::size_t bytes = 0;
  for (const Glyph& glyph : glyphs) {
    if (glyph.columns > columns) break;
    columns -= glyph.columns;
    bytes += glyph.bytes.size();
  }
  return bytes;
}
}  // namespace

std::string fit_start(std::string_view text, std::size_t columns) {
  std::string shown = escaped(text);
  if (columns_of(shown) > columns) shown = shown.substr(0, bytes_within(glyphs_of(shown), columns - 1)) + '+';
  return shown + std::string(columns - columns_of(shown), ' ');
}

std::string fit_end(std::string_view text, std::size_t columns) {
  std::string shown = escaped(text);
  if (columns_of(shown) <= columns) return shown;
  const std::vector<Glyph> glyphs = glyphs_of(shown);
  return "..." + shown.substr(shown.size() - bytes_within(std::views::reverse(glyphs), columns - 3));
}

std::string wrapped(std::string_view text, std::size_t columns, std::size_t indent, std::size_t hanging) {
  const std::string shown = escaped(text);
  std::string lines;
  for (std::string_view rest = shown; !rest.empty(); indent = hanging) {
    std::size_t length = bytes_within(glyphs_of(rest), columns - indent);
    if (const std::size_t space = rest.rfind(' ', length);
        length < rest.size() && space != std::string_view::npos && space != 0)
      length = space;
    lines += fmt::format("{:{}}{}\n", "", indent, rest.substr(0, length));
    rest.remove_prefix(length);
    if (rest.starts_with(' ')) rest.remove_prefix(1);
  }
  return lines;
}

std::string missing_nodes_text(const reports::Survey& survey, std::size_t columns) {
  std::string text;
  for (const reports::MissingNode& one : survey.missing)
    text += wrapped(fmt::format("Missing: {}: {}", one.node, one.reason), columns, 0, 4);
  return text;
}

}  // namespace corral
