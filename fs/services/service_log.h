/// Keeps the output of a service on the host where it runs: in a file of bounded size, and in the journal if the host
/// has one.
///
/// A separate process writes them, because the guard must never block on a disk. That logger exits when the guard and
/// all processes of the service have. Each line of the file begins with its time, as in "2026-12-26T08:00:00.000000Z ".
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/file_descriptor.h"
#include "fs/control/reports/services.h"
#include "fs/services/service.h"

namespace corral {

/// One host can have several volumes, and several nodes of one volume.
std::string service_log_file(const std::string& volume_uuid, const std::string& node, const std::string& service);

class ServiceLog {
 public:
  /// Forks the logger as an orphan. If that fails, the output is discarded.
  static ServiceLog start(const Service& service, const std::string& file);
  /// The descriptor for the service's output.
  std::optional<int> input() const;
  /// Records why the service has ended. It does not block.
  void end(const std::string& reason) const;

 private:
  FileDescriptor input_;
};

/// The last lines after that time, oldest first: at most `most`, and at most about 128 KiB. It blocks.
std::vector<reports::ServiceLogLine> read_service_log(const std::string& file, std::uint64_t after_us,
                                                      std::size_t most);

}  // namespace corral
