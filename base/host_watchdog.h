/// The kernel's watchdog devices (/dev/watchdog, /dev/watchdog1 ...): a chip of the board, one that a hypervisor
/// emulates, or softdog.
///
/// A device has one user at a time. The first that is free and does what is asked is taken, so a host with several can
/// have several mounts, or a service manager that uses one of them.
#pragma once

#include <string>
#include <vector>

#include "base/file_descriptor.h"
#include "base/watchdog.h"

namespace corral {

class HostWatchdog final : public Watchdog {
 public:
  /// Starts none that could not be stopped again: where the driver is known to be loaded with nowayout, or does not
  /// tell its user's death from its leave.
  Result<> start(std::chrono::seconds timeout) override;
  void keep_alive() override;
  std::chrono::seconds timeout() const override { return timeout_; }
  Result<> set_timeout(std::chrono::seconds timeout) override;
  /// Success where none is started. Without it the host is reset, also when this is destroyed, or the process ends.
  Result<> stop();

  /// -1 if none is started. An upgrade passes the descriptor on, because opening the device again would pet it.
  int descriptor() const { return device_.get(); }
  /// start() then uses this running watchdog.
  void inherit(FileDescriptor device) { device_ = std::move(device); }

  /// The paths of this host's watchdog devices.
  static std::vector<std::string> devices();

 private:
  std::string path_ = "/dev/watchdog";
  FileDescriptor device_;
  std::chrono::seconds timeout_{};
};

}  // namespace corral
