/// mkfs.corral's command line.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <variant>

#include "base/disk/device.h"
#include "base/result.h"
#include "tools/mkfs/options.h"

namespace corral::mkfs {

/// What the user wants done.
struct CommandLine {
  std::string device;
  FormatOptions format;           ///< checked; uuid and now are set
  bool chooses_journals = false;  ///< their number depends on the volume's size, and is not in `format` yet
  bool discard = true;
  bool override_contents = false;  ///< do not ask, do not refuse: what is on the device goes
  bool quiet = false;
  bool debug = false;
  std::optional<DeviceGeometry> test_topology;  ///< in place of the I/O sizes that the device reports
};

/// Nothing is left to do (help, version) or nothing can be done (wrong usage, already told): the exit code.
using ExitCode = int;

/// `now` and a fresh UUID become part of the options.
std::variant<CommandLine, ExitCode> parse_command_line(int argc, const char* const* argv, WallTime now);

}  // namespace corral::mkfs
