#include "deploy/csi/driver.h"

#include <algorithm>
#include <array>
#include <sstream>

#include <registration.pb.h>
#include <sys/mount.h>

#include "dlm/cluster/program_version.h"

namespace corral::csi {

namespace {

Result<unsigned long> bind_flag_named(const std::string& option) {
  constexpr std::array<std::pair<std::string_view, unsigned long>, 6> kFlags{{{"rw", 0},
                                                                              {"ro", MS_RDONLY},
                                                                              {"nosuid", MS_NOSUID},
                                                                              {"nodev", MS_NODEV},
                                                                              {"noexec", MS_NOEXEC},
                                                                              {"nosymfollow", MS_NOSYMFOLLOW}}};
  for (const auto& [name, flag] : kFlags)
    if (name == option) return flag;
  // The FUSE server updates atime and discards for the whole volume, and the next ones name defaults. The node service
  // handles multinode.
  for (const char* name : {"noatime", "nodiratime", "relatime", "lazytime", "discard", "nodiscard", "defaults", "async",
                           "atime", "diratime", "exec", "suid", "dev", "_netdev", "nofail", "multinode"})
    if (name == option) return 0;
  // The specification says that mount flags may hold secrets, so the value is left out.
  return refuse(Status::invalid_argument,
                "a claim cannot have the mount option {}; options of the whole volume belong in volumes.json",
                option.substr(0, option.find('=')));
}

}  // namespace

Result<Claims> Driver::open_claims(const std::string& volume, Caller caller) {
  const auto found = volumes.find(volume);
  if (found == volumes.end())
    return refuse(Status::failed_precondition, "volumes.json on node {} has no volume {}", node, volume);
  TRY(std::shared_ptr<const void> call, stalls.at(volume).begin_call());
  if (caller == Caller::background) call.reset();
  TRY(Claims claims, Claims::open(found->second));
  claims.set_call(std::move(call));
  return claims;
}

Result<ClaimId> claim_id_of(const std::string& volume_id) {
  if (volume_id.empty()) return refuse(Status::invalid_argument, "the volume ID is missing");
  if (const std::optional<ClaimId> id = ClaimId::parse(volume_id)) return *id;
  return refuse(Status::not_found,
                "{} is not the ID of a claim, which has the form VOLUME/NAME, or VOLUME:/PATH for a subdirectory "
                "outside /kubernetes",
                volume_id);
}

Result<> check_requested_name(const std::string& name) {
  constexpr std::size_t kMostBytes = 128;
  if (!name.empty() && name.size() <= kMostBytes) return {};
  return refuse(Status::invalid_argument, "the name must have 1 to {} bytes", kMostBytes);
}

std::vector<std::string> mount_options_of(const v1::VolumeCapability& capability) {
  std::vector<std::string> all;
  for (const std::string& options : capability.mount().mount_flags()) {
    std::istringstream list(options);
    for (std::string option; std::getline(list, option, ',');)
      all.push_back(option);
  }
  return all;
}

Result<unsigned long> bind_flags_of(const v1::VolumeCapability& capability) {
  using Mode = v1::VolumeCapability::AccessMode;
  if (capability.has_block()) return refuse(Status::invalid_argument, "volumeMode Block is not supported");
  const Mode::Mode mode = capability.access_mode().mode();
  if (!capability.has_mount() || mode == Mode::UNKNOWN || !Mode::Mode_IsValid(mode))
    return refuse(Status::invalid_argument, "the volume capability needs an access type and a known access mode");
  if (const std::string& type = capability.mount().fs_type(); !type.empty() && type != "corral")
    return refuse(Status::invalid_argument, "the filesystem type must be corral or empty, not {}", type);
  unsigned long flags = mode == Mode::SINGLE_NODE_READER_ONLY || mode == Mode::MULTI_NODE_READER_ONLY ? MS_RDONLY : 0;
  for (const std::string& option : mount_options_of(capability)) {
    TRY(const unsigned long flag, bind_flag_named(option));
    flags |= flag;
  }
  return flags;
}

Methods identity_service(Health& health) {
  const auto info = [](const v1::Empty&) -> Result<v1::GetPluginInfoResponse> {
    v1::GetPluginInfoResponse reply;
    reply.set_name(kDriverName);
    reply.set_vendor_version(cluster::release_version());
    return reply;
  };
  const auto capabilities = [](const v1::Empty&) -> Result<v1::GetPluginCapabilitiesResponse> {
    v1::GetPluginCapabilitiesResponse reply;
    reply.add_capabilities()->mutable_service()->set_type(v1::PluginCapability::Service::CONTROLLER_SERVICE);
    reply.add_capabilities()->mutable_volume_expansion()->set_type(v1::PluginCapability::VolumeExpansion::ONLINE);
    return reply;
  };
  // An error would ask for a restart of the driver, which does not bring a disk back.
  const auto probe = [&health](const v1::Empty&) -> Result<v1::ProbeResponse> {
    v1::ProbeResponse reply;
    reply.mutable_ready()->set_value(health.may_provision());
    return reply;
  };
  return {{"/csi.v1.Identity/GetPluginInfo", unary<v1::Empty>(info)},
          {"/csi.v1.Identity/GetPluginCapabilities", unary<v1::Empty>(capabilities)},
          {"/csi.v1.Identity/Probe", unary<v1::Empty>(probe)}};
}

Methods registration_service(const std::string& endpoint, const Logger& log) {
  namespace kubelet = ::pluginregistration;
  const auto info = [endpoint](const kubelet::Empty&) -> Result<kubelet::PluginInfo> {
    kubelet::PluginInfo reply;
    reply.set_type("CSIPlugin");
    reply.set_name(kDriverName);
    reply.set_endpoint(endpoint);
    reply.add_supported_versions("1.0.0");
    return reply;
  };
  // kubelet repeats a failed registration by itself.
  const auto notify = [log](const kubelet::RegistrationStatus& status) -> Result<kubelet::Empty> {
    if (status.plugin_registered())
      log.info("registered with kubelet");
    else
      log.error("kubelet has refused the registration: {}", status.error());
    return kubelet::Empty();
  };
  return {{"/pluginregistration.Registration/GetInfo", unary<kubelet::Empty>(info)},
          {"/pluginregistration.Registration/NotifyRegistrationStatus", unary<kubelet::RegistrationStatus>(notify)}};
}

}  // namespace corral::csi
