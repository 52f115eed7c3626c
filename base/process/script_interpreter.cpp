#include "base/process/script_interpreter.h"

#include <algorithm>
#include <cerrno>

#include <fcntl.h>

#include "base/file_descriptor.h"
#include "base/quoted.h"

namespace corral {

std::string_view read_first_line(const char* path, ScriptStart& start) {
  const FileDescriptor file(open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC));
  const ssize_t count = file ? read(file.get(), start.data(), start.size()) : -1;
  const std::string_view text(start.data(), static_cast<std::size_t>(std::max<ssize_t>(count, 0)));
  return text.substr(0, text.find('\n'));
}

std::string_view interpreter_of(std::string_view line) {
  if (!line.starts_with("#!")) return {};
  line.remove_prefix(std::min(line.find_first_not_of(" \t", 2), line.size()));
  return line.substr(0, std::min(line.find_first_of(" \t"), line.find('\0')));
}

std::optional<std::string> interpreter_problem(const std::string& path) {
  ScriptStart start{};
  const std::string_view line = read_first_line(path.c_str(), start);
  if (line.starts_with("\xEF\xBB\xBF#!")) return "it starts with a byte order mark, which hides its #! line";
  if (!line.starts_with("#!")) return std::nullopt;
  if (line.ends_with('\r')) return "it has DOS line endings (CRLF), which break its #! line";
  const std::string interpreter(interpreter_of(line));
  if (!interpreter.starts_with('/') || access(interpreter.c_str(), F_OK) == 0 || errno != ENOENT) return std::nullopt;
  return "its interpreter " + escaped(interpreter) + " does not exist";
}

}  // namespace corral
