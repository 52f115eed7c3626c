/// Explains why a script does not start. execve(2) reports a missing interpreter as if the script itself were missing.
#pragma once

#include <array>
#include <optional>
#include <string>
#include <string_view>

namespace corral {

/// The kernel reads no more than this either (BINPRM_BUF_SIZE).
using ScriptStart = std::array<char, 256>;

/// The file's first line, in `start`. It is empty if the file cannot be read. Async-signal-safe.
std::string_view read_first_line(const char* path, ScriptStart& start);
/// The program that a #! line names. It is empty for any other line.
std::string_view interpreter_of(std::string_view line);

/// What is wrong with the file's #! line, if it has one. This reads the file, so it may block.
std::optional<std::string> interpreter_problem(const std::string& path);

}  // namespace corral
