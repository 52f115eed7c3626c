/// A connection to the system's service manager. It uses systemd's private socket, as systemctl does for root, so it
/// also works without a bus daemon. Every call blocks, so the event loop must not make one.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "fs/mount/host/systemd/bus_message.h"

namespace corral {

class SystemdConnection {
 public:
  /// Returns nothing unless this process is root's, and PID 1 of its PID namespace is systemd. A container may see the
  /// socket of the host's systemd, but belongs to its runtime.
  static Result<std::optional<SystemdConnection>> open();

  /// A property of type "s" or "as". `interface` is "Unit" or a unit type, such as "Service".
  Result<std::vector<std::string>> property(const std::string& unit, const std::string& interface,
                                            const std::string& name);

  struct Scope {
    std::string name;
    std::string description;
    std::vector<std::string> after;
    std::vector<std::string> before;
    std::chrono::microseconds stop_timeout;
  };
  /// Starts a transient scope, and returns when systemd has moved this process into it.
  Result<> enter(const Scope& scope);

 private:
  explicit SystemdConnection(FileDescriptor socket);
  Result<> authenticate();
  /// Returns the body of the reply.
  Result<std::string> call(const BusCall& request);
  Result<BusMessage> receive();
  Result<> send_bytes(const std::string& bytes);
  Result<std::string> receive_bytes(std::size_t length);

  FileDescriptor socket_;
  std::chrono::steady_clock::time_point deadline_;
  std::uint32_t serial_ = 0;
};

/// The unit name for an absolute, normalized path, without a suffix ("String Escaping" in systemd.unit(5)).
std::string unit_name_of_path(const std::string& path);

}  // namespace corral
