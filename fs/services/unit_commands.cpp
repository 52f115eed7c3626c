#include "fs/services/unit_commands.h"

#include <fmt/format.h>

namespace corral {

namespace {
/// If systemd does not respond, it prints nothing, and the unit may still be running.
std::string succeed_if_ended(const std::string& unit) {
  return fmt::format("case $(systemctl is-active '{}') in inactive|failed) exit 0;; esac; exit 1", unit);
}
}  // namespace

// Unit names contain no quotes (Service::validate_fields()).

std::string command_to_run_unit(const std::string& unit) {
  return fmt::format(
      "case $(systemctl is-enabled '{0}') in enabled*) exit {1};; esac\n"
      "journalctl --quiet --follow --output=cat --since=@$(date +%s) --unit='{0}' 2> /dev/null &\n"
      "systemctl start '{0}' || exit\n"
      "while sleep 1; do case $(systemctl is-active '{0}') in inactive|failed) exit 1;; esac; done",
      unit, kUnitIsEnabled);
}

bool unit_was_not_started(int exit_status) {
  constexpr int kNoSuchProgram = 127;
  return exit_status == kUnitIsEnabled || exit_status == kNoSuchProgram;
}

std::string command_to_check_unit(const std::string& unit) {
  return fmt::format("exec systemctl is-active --quiet '{}'", unit);
}

std::string command_to_stop_unit(const std::string& unit) {
  return fmt::format("systemctl stop '{0}'; {1}", unit, succeed_if_ended(unit));
}

/// Request the stop first, or systemd might restart the unit.
std::string command_to_kill_unit(const std::string& unit) {
  return fmt::format("systemctl --no-block stop '{0}'; systemctl kill --signal=SIGKILL '{0}'; {1}", unit,
                     command_to_stop_unit(unit));
}

}  // namespace corral
