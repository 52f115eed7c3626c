/// All addresses of one service on this node, from before it starts to its end.
///
/// What is put on an interface is noted in a file of the host first. So the addresses that a guard has left behind,
/// because it was killed itself, can be taken off by another process.
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "services/service.h"
#include "services/service_address.h"

namespace corral {

class ServiceAddresses {
 public:
  explicit ServiceAddresses(const Service& service);

  /// Puts them on and tells the network. EADDRINUSE: the host has one of them otherwise. Errors leave none.
  Result<> put();
  /// To be called now and then: puts on again what something has taken off, and tells the network some more times.
  void look_after();
  void remove();

  /// Takes off what guards of this host, in this network namespace, have left behind.
  static void remove_left_behind();

 private:
  struct Placed {
    std::string text;
    ServiceAddress address;
    std::string interface;
  };
  Result<> place(const std::string& text, const std::string& interface);
  Result<> note() const;

  std::vector<std::string> wanted_;
  std::string interface_;
  std::string file_;
  std::vector<Placed> placed_;
  int announced_ = 0;
  Time looked_{};
};

}  // namespace corral
