/// The definition of a failover service. `corral service` stores it in /.corral/services/NAME.json on the volume, and
/// docs/services.md explains the fields.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/result.h"

namespace corral {

struct Service {
  std::string name;
  std::string command;                 ///< run by sh -c
  std::string unit;                    ///< a systemd unit, instead of a command
  std::vector<std::string> addresses;  ///< floating addresses, such as "10.0.0.100/24"
  std::string interface;               ///< for the addresses; if empty, chosen by subnet
  std::vector<std::string> prefer;     ///< node names in order of preference
  std::string check;                   ///< optional; run by sh -c, exits with 0 if healthy
  std::chrono::seconds check_interval{5};
  std::uint32_t check_failures = 3;      ///< consecutive failures before failover
  std::chrono::seconds start_limit{60};  ///< time allowed for the first successful check
  std::chrono::seconds stop_limit{10};   ///< from SIGTERM to SIGKILL
  bool enabled = true;                   ///< false if the service is stopped
  std::string move_to;                   ///< target of the last move; empty for any other node
  std::uint64_t moves = 0;               ///< incremented by each move command
  std::uint64_t starts = 0;              ///< incremented by each start command, which clears failures

  /// Parses the file's text. Fails with EINVAL and the reason.
  static Result<Service> parse(std::string name, std::string_view text);
  std::string text() const;
  /// Validates the fields. Fails with EINVAL and the reason.
  Result<> validate_fields() const;
  bool operator==(const Service&) const = default;
};

/// Letters, digits, "-", "_" and ".", at most 64, not beginning with a dot.
bool is_service_name(std::string_view name);

inline constexpr const char* kCorralDirectory = ".corral";     ///< in the volume's root directory
inline constexpr const char* kServicesDirectory = "services";  ///< in kCorralDirectory
inline constexpr const char* kDefinitionEnding = ".json";
inline constexpr const char* kLockEnding = ".lock";  ///< the node that holds its flock runs the service
inline constexpr std::size_t kMostDefinitionBytes = 65536;
inline constexpr std::size_t kMostServices = 256;

}  // namespace corral
