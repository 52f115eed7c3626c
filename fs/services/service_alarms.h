/// Turns the problems of services into the events service-degraded and service-restored. A problem must last for a
/// moment first, so that an ordinary start or move raises no alarm. No I/O.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/clock.h"

namespace corral {

class ServiceAlarms {
 public:
  struct Alarm {
    std::string event;
    std::string service;
    std::string detail;
  };
  /// Takes the present problems by service, and returns the events that are due.
  std::vector<Alarm> update(const std::map<std::string, std::string>& problems, Time now);
  bool is_quiet() const { return lasting_.empty(); }

 private:
  struct Lasting {
    Time quiet_until;
    std::string told{};
  };
  std::map<std::string, Lasting> lasting_;
};

}  // namespace corral
