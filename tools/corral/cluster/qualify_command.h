/// corral qualify DEVICE: tests with a second host whether the storage is safe for a cluster.
#pragma once

#include <cstdint>
#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Adds itself to the program; sets `status` when it has run: 0 safe, 1 incomplete or safe with warnings, 2 the command
/// line was wrong, 3 unsafe, 8 the test could not begin.
class QualifyCommand {
 public:
  QualifyCommand(CLI::App& app, int& status);
  QualifyCommand(const QualifyCommand&) = delete;
  QualifyCommand& operator=(const QualifyCommand&) = delete;

 private:
  int run() const;
  int clean() const;

  std::string device_;
  std::string report_;
  double wait_s_;
  double load_s_;
  double outage_s_ = 0;
  std::uint32_t nodes_;
  bool overwrites_ = false;
  bool json_ = false;
  bool cleans_ = false;
};

}  // namespace corral
