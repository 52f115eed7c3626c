#include "base/script_interpreter.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <string_view>

#include <fcntl.h>

#include "base/file_descriptor.h"
#include "base/quoted.h"

namespace corral {

std::optional<std::string> interpreter_problem(const std::string& path) {
  const FileDescriptor file(open(path.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC));
  // The kernel reads no more than this either (BINPRM_BUF_SIZE).
  std::array<char, 256> start{};
  const ssize_t count = file ? read(file.get(), start.data(), start.size()) : -1;
  std::string_view line(start.data(), static_cast<std::size_t>(std::max<ssize_t>(count, 0)));
  line = line.substr(0, line.find('\n'));
  if (line.starts_with("\xEF\xBB\xBF#!")) return "it starts with a byte order mark, which hides its #! line";
  if (!line.starts_with("#!")) return std::nullopt;
  if (line.ends_with('\r')) return "it has DOS line endings (CRLF), which break its #! line";
  line.remove_prefix(std::min(line.find_first_not_of(" \t", 2), line.size()));
  const std::string interpreter(line.substr(0, line.find_first_of(" \t")));
  if (!interpreter.starts_with('/') || access(interpreter.c_str(), F_OK) == 0 || errno != ENOENT) return std::nullopt;
  return "its interpreter " + escaped(interpreter) + " does not exist";
}

}  // namespace corral
