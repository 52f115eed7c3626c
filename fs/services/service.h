/// The definition of a failover service. docs/guide/services.md explains the fields, and service_definitions.h where
/// they are stored.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/result.h"

namespace corral {

inline constexpr std::chrono::seconds kDefaultCheckTimeout{30};

struct Service {
  std::string name;
  std::string command;                 ///< run by sh -c
  std::string unit;                    ///< a systemd unit, instead of a command
  std::vector<std::string> addresses;  ///< floating addresses, such as "10.0.0.100/24"
  std::string interface;               ///< for the addresses; if empty, chosen by subnet
  std::vector<std::string> prefer;     ///< node names in order of preference
  std::string check;                   ///< optional; run by sh -c, exits with 0 if healthy
  std::chrono::seconds check_interval{5};
  std::chrono::seconds check_timeout = kDefaultCheckTimeout;  ///< a check that runs longer has failed
  std::uint32_t check_failures = 3;                           ///< consecutive failures before failover
  std::chrono::seconds start_limit{60};                       ///< time allowed for the first successful check
  std::chrono::seconds stop_limit{10};                        ///< from SIGTERM to SIGKILL
  bool enabled = true;                                        ///< false if the service is stopped
  std::string move_to;                                        ///< target of the last move; empty for any other node
  std::uint64_t moves = 0;                                    ///< incremented by each move command
  std::uint64_t starts = 0;  ///< incremented by each start command, which clears failures

  /// Parses the stored text. Fails with EINVAL and the reason.
  static Result<Service> parse(std::string name, std::string_view text);
  std::string text() const;
  /// Validates the fields. Fails with EINVAL and the reason.
  Result<> validate_fields() const;
  /// Identifies this definition among nodes. It is never 0.
  std::uint64_t revision() const;
  /// Whether an instance that was started with this definition also satisfies the other.
  bool runs_like(const Service& other) const;
  bool operator==(const Service&) const = default;
};

/// By name. An error says why the definition is refused.
using Services = std::map<std::string, Result<Service>>;

/// Fails with EPERM if the command line starts with a path, possibly after "exec", and another user could change that
/// program (base/process/trusted_program.h). What else the shell would run cannot be known.
Result<> check_command_trusted(std::string_view command);

/// Letters, digits, "-", "_" and ".", at most 64, not beginning with a dot.
bool is_service_name(std::string_view name);

/// Release 0.1.0 kept each definition in a file with the service's name and this ending (service_files.h).
inline constexpr const char* kDefinitionEnding = ".json";

inline constexpr std::size_t kMostDefinitionBytes = 65536;
inline constexpr std::size_t kMostServices = 256;

}  // namespace corral
