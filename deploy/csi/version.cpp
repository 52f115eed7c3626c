#include "deploy/csi/version.h"

namespace corral::csi {

const char* driver_version() {
  return CORRAL_VERSION;
}

}  // namespace corral::csi
