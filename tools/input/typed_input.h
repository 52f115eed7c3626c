/// Command-line parsing shared by all tools, so that they read numbers, sizes, times and device names alike.
#pragma once

#include <CLI/CLI.hpp>

namespace corral {

/// Transforms the value of an option from a size (parse_size()) to bytes.
CLI::Validator byte_size();

/// Transforms the value of an option from a time (parse_duration()) to seconds.
CLI::Validator time_in_seconds();

/// To be called when all options and subcommands have been added.
///
/// Numbers become decimal and unsigned: CLI11 by itself reads 010 as octal and -1 as the largest number.
///
/// Arguments named "device" or "target" may be UUID=, LABEL=, PARTUUID= or PARTLABEL=, as for mount(8). The stand-in
/// loop device of a mount (mount/loop_device.h) is replaced by the device that it stands for.
void normalize_input(CLI::App& app);

}  // namespace corral
