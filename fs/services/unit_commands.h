/// The shell commands with which a guard starts and stops a systemd unit.
///
/// They rely on systemctl(1): "start" and "stop" wait for the job and exit with 0 on success, "is-active" prints the
/// state, and Restart= does not apply after a requested stop.
#pragma once

#include <string>

namespace corral {

/// Starts the unit, and prints its journal while it is active. Exits with kUnitIsEnabled for an enabled unit, which
/// would run on every node.
std::string command_to_run_unit(const std::string& unit);
inline constexpr int kUnitIsEnabled = 78;
/// Whether that command's exit status means that systemd is missing, or was never asked to start the unit.
bool unit_was_not_started(int exit_status);
/// Succeeds when it is active.
std::string command_to_check_unit(const std::string& unit);
/// Stops the unit cleanly.
std::string command_to_stop_unit(const std::string& unit);
/// Kills the unit at once.
std::string command_to_kill_unit(const std::string& unit);

}  // namespace corral
