/// The seam to the host's watchdog, which resets the host when the node no longer says that all is well.
#pragma once

#include <chrono>

#include "base/result.h"

namespace corral {

class Watchdog {
 public:
  virtual ~Watchdog() = default;
  /// From now on the host is reset `timeout` after the last keep_alive(), whatever becomes of this process. Errors say
  /// why that cannot be, and what to do; nothing is started then.
  virtual Result<> start(std::chrono::seconds timeout) = 0;
  virtual void keep_alive() = 0;
  /// Of a started one.
  virtual std::chrono::seconds timeout() const = 0;
  /// It may also act as keep_alive(). After an error, timeout() tells what the watchdog runs with.
  virtual Result<> set_timeout(std::chrono::seconds timeout) = 0;
};

}  // namespace corral
