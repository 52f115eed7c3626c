/// What a guard runs, by sh -c, to have systemd run a service's unit on this node and end it.
///
/// By systemctl(1) "start" and "stop" return when the unit has started or ended, with 0 if it has; "is-active" prints
/// the unit's state; a unit whose stop was asked for is not started again by its Restart=.
#pragma once

#include <string>

namespace corral {

/// Starts the unit and goes on while it is active. Ends with kUnitIsEnabled where systemd itself would start it with
/// the host: then it would run on every node.
std::string command_to_run_unit(const std::string& unit);
inline constexpr int kUnitIsEnabled = 78;
/// By the exit status of that command: systemd was not asked to start the unit, or is not there.
bool unit_was_not_started(int exit_status);
/// Succeeds when it is active.
std::string command_to_check_unit(const std::string& unit);
/// In order.
std::string command_to_stop_unit(const std::string& unit);
/// At once.
std::string command_to_kill_unit(const std::string& unit);

}  // namespace corral
