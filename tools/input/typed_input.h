/// Command-line parsing shared by all tools, so that they read numbers, sizes, times and device names alike.
#pragma once

#include <CLI/CLI.hpp>

namespace corral {

/// Transforms the value of an option from a size (parse_size()) to bytes.
CLI::Validator byte_size();

/// The same for bytes per second. The size may end in "/s" or "/sec".
CLI::Validator byte_rate();

/// Transforms the value of an option from a time (parse_duration()) to seconds.
CLI::Validator time_in_seconds();

/// The error's text, unless an unknown option is the cause: its value then counts as an operand, whose error comes
/// first.
std::string describe_usage_error(const CLI::App& command, const CLI::Error& error);

/// Call this after all options and subcommands have been added.
///
/// Numbers are then parsed as unsigned decimals. By default CLI11 reads 010 as octal, and -1 as the largest value.
///
/// Arguments named "device" or "target" may be UUID=, LABEL=, PARTUUID= or PARTLABEL=, as for mount(8). A mount's
/// stand-in loop device (fs/mount/host/loop_device.h) is replaced by the real device.
void normalize_input(CLI::App& app);

}  // namespace corral
