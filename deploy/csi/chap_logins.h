/// CHAP credentials from a Secret. A mount outlives the driver's pod and reads its secret again when it rejoins, so the
/// secret is copied to the host.
#pragma once

#include <map>
#include <span>
#include <string>

#include "deploy/csi/configuration.h"
#include "deploy/csi/host.h"

namespace corral::csi {

class ChapLogins {
 public:
  /// Call this while the pod's files are in sight.
  static Result<ChapLogins> read(std::span<const VolumeSettings> volumes);
  /// Writes each secret to a file that only root can read, and puts the user and that file into the volume's URL.
  Result<> install(const Host& host, std::span<VolumeSettings> volumes) const;

 private:
  struct Login {
    std::string user;
    std::string secret;
  };
  std::map<std::string, Login> logins_;  ///< by volume
};

}  // namespace corral::csi
