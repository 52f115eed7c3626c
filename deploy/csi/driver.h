/// What the gRPC services share: the configured volumes, and the checks of a request's common fields.
#pragma once

#include <functional>
#include <map>
#include <string>

#include <csi.pb.h>

#include "deploy/csi/claims.h"
#include "deploy/csi/grpc_server.h"
#include "deploy/csi/health.h"
#include "deploy/csi/ownership.h"
#include "deploy/csi/stall_watch.h"

namespace corral::csi {

namespace v1 = ::csi::v1;

/// A call that only measures gives up after this time. Periodic polls thus never end an incarnation.
constexpr std::chrono::seconds kMeasurementTakes(30);

/// The driver is never destroyed, and does not change while requests are served.
struct Driver {
  const Host& host;
  std::string node;
  Logger log;
  std::map<std::string, SharedVolume> volumes{};
  std::map<std::string, Ownership> ownerships{};  ///< by volume
  std::map<std::string, VolumeViews> views{};     ///< by volume
  std::map<std::string, StallWatch> stalls{};     ///< by volume
  Health health{};

  /// A hung mount is ended for the sake of a CSI call (stall_watch.h), but not for work in the background.
  enum class Caller : std::uint8_t { csi_call, background };
  /// Fails with FAILED_PRECONDITION if the volume is not configured. Its claims may well exist.
  Result<Claims> open_claims(const std::string& volume, Caller caller = Caller::csi_call);
  /// Makes a method of a function whose first parameter is the driver.
  auto bind(auto function) { return std::bind_front(function, std::ref(*this)); }
};

/// Fails with INVALID_ARGUMENT if the ID is missing, and with NOT_FOUND if it is not one of this driver's.
Result<ClaimId> claim_id_of(const std::string& volume_id);
/// For the name that a request gives to a new claim or snapshot.
Result<> check_requested_name(const std::string& name);

std::vector<std::string> mount_options_of(const v1::VolumeCapability& capability);
/// The MS_ flags of a bind mount with this capability. Fails with INVALID_ARGUMENT if it is incomplete or unsupported.
Result<unsigned long> bind_flags_of(const v1::VolumeCapability& capability);

Result<v1::GetCapacityResponse> get_capacity(Driver& driver, const v1::GetCapacityRequest& request);

struct HttpOptions {
  std::uint16_t port = 0;
  std::string report_address;  ///< empty for none
  bool metrics = false;
};
// These two serve until the process exits.
Result<> serve_http(Driver& driver, const HttpOptions& options);
Result<> serve_monitor(Driver& driver);

Methods identity_service(Health& health);
Methods controller_service(Driver& driver);
Methods snapshot_service(Driver& driver);
Methods node_service(Driver& driver);
/// Tells kubelet the path of the socket with the node service.
Methods registration_service(const std::string& endpoint, const Logger& log);

}  // namespace corral::csi
