/// Deliberate bugs, which prove that the simulator's checkers find such bugs.
///
/// Each is a patch in this directory. `plant` applies all of them to copies of the sources, which replace the originals
/// when CMake's CORRAL_PLANT_BUGS is on. The compiler's command line includes this header there. At most one bug is
/// active at run time (corral-sim --plant).
#pragma once

#include <string_view>

namespace corral {

/// The name of the active bug, which is that of its patch.
inline std::string_view planted_bug;

inline bool planted(std::string_view bug) {
  return planted_bug == bug;
}

}  // namespace corral
