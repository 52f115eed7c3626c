/// A service as it is written down on the volume: a program that runs on exactly one node of the cluster. Its text is
/// the file /.corral/services/NAME.json, made by `corral service`; docs/services.md tells what the fields mean.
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
  std::string command;                 ///< for sh -c; or:
  std::string unit;                    ///< of systemd
  std::vector<std::string> addresses;  ///< "10.0.0.100/24": on the node's interface while the service runs
  std::string interface;               ///< for these; empty: the one that has an address of the same network
  std::vector<std::string> prefer;     ///< names of nodes, the best first
  std::string check;                   ///< for sh -c, exit status 0 if the service is well; empty: none
  std::chrono::seconds check_interval{5};
  std::uint32_t check_failures = 3;      ///< so many in a row, and the service has failed
  std::chrono::seconds start_limit{60};  ///< the check may fail for so long until it first succeeds
  std::chrono::seconds stop_limit{10};   ///< from SIGTERM to SIGKILL
  bool enabled = true;                   ///< false: it is to run nowhere
  std::string move_to;                   ///< the node that it was last told to move to
  std::uint64_t moves = 0;               ///< raised with each order to move; empty `move_to`: anywhere else
  std::uint64_t starts = 0;              ///< raised with each order to start: what had failed is forgotten

  /// The file's text. EINVAL says what is wrong with it.
  static Result<Service> parse(std::string name, std::string_view text);
  std::string text() const;
  /// EINVAL says what makes no sense.
  Result<> check_sense() const;
  bool operator==(const Service&) const = default;
};

/// Letters, digits, "-", "_" and ".", at most 64, not beginning with a dot.
bool is_service_name(std::string_view name);

inline constexpr const char* kCorralFolder = ".corral";     ///< in the volume's top folder
inline constexpr const char* kServicesFolder = "services";  ///< in that one
inline constexpr const char* kDefinitionEnding = ".json";
inline constexpr const char* kLockEnding = ".lock";  ///< the node that has an flock on it runs the service
inline constexpr std::size_t kMostDefinitionBytes = 65536;
inline constexpr std::size_t kMostServices = 256;

}  // namespace corral
