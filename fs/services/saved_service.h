/// What one process of a node leaves to the next of a service that runs here, at an upgrade. Its guard keeps running.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/strong.h"

namespace corral {

struct SavedService {
  std::string name;
  std::string definition;  ///< with which it was started
  std::uint64_t moves = 0;
  bool has_run = false;
  std::vector<BlockNo> flocks;  ///< unused, but it has a position in the handover state
  pid_t guard = -1;
  std::string state;
  std::string group;
  int connection = -1;  ///< to the guard; it is passed on by name
};

void fields(auto& visit, SavedService& it) {
  visit(it.name, it.definition, it.moves, it.has_run, it.flocks, it.guard, it.state, it.group);
}

}  // namespace corral
