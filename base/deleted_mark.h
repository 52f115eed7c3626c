/// The kernel appends a mark to the path of a file that has no name any more (d_path() in fs/d_path.c).
#pragma once

#include <string>
#include <string_view>

namespace corral {

inline constexpr std::string_view kDeletedMark = " (deleted)";

inline std::string without_deleted_mark(std::string path) {
  if (path.ends_with(kDeletedMark)) path.erase(path.size() - kDeletedMark.size());
  return path;
}

}  // namespace corral
