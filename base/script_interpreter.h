/// Explains why a script does not start. execve(2) reports a missing interpreter as if the script itself were missing.
#pragma once

#include <optional>
#include <string>

namespace corral {

/// What is wrong with the file's #! line, if it has one. This reads the file, so it may block.
std::optional<std::string> interpreter_problem(const std::string& path);

}  // namespace corral
