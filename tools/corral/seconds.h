/// Converts command-line seconds to a duration.
#pragma once

#include <chrono>

#include "base/clock.h"

namespace corral {

inline Duration seconds(double count) {
  return std::chrono::duration_cast<Duration>(std::chrono::duration<double>(count));
}

}  // namespace corral
