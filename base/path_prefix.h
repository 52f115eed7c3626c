/// Compares absolute paths as text, without a lookup.
#pragma once

#include <string_view>

namespace corral {

/// Whether `path` is `top` or lies in it. Both are normalized, so only "/" ends with a slash.
inline bool is_at_or_below(std::string_view path, std::string_view top) {
  return path.starts_with(top) && (path.size() == top.size() || top.ends_with('/') || path[top.size()] == '/');
}

}  // namespace corral
