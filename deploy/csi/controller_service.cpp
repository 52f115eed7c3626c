// The CSI Controller service. The status codes are those of the "Errors" tables in the specification's spec.md.
#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>

#include "deploy/csi/claim_users.h"
#include "deploy/csi/driver.h"
#include "deploy/csi/jobs.h"

namespace corral::csi {

namespace {

/// A quota counts blocks, and no volume has larger ones.
constexpr std::int64_t kSizeStepBytes = 4096;
constexpr std::int64_t kLeastClaimBytes = 1 << 20;
constexpr std::int64_t kDefaultClaimBytes = 1 << 30;

using Parameters = google::protobuf::Map<std::string, std::string>;
using Capabilities = google::protobuf::RepeatedPtrField<v1::VolumeCapability>;

Result<std::string> volume_named_by(const Driver& driver, const Parameters& parameters) {
  for (const auto& [key, value] : parameters)
    if (key != "volume" && key != "overcommit" && !key.starts_with("csi.storage.k8s.io/"))
      return refuse(Status::invalid_argument, "unknown parameter {}; a storage class has only volume and overcommit",
                    key);
  const auto volume = parameters.find("volume");
  if (volume == parameters.end())
    return refuse(Status::invalid_argument, "the storage class needs the parameter \"volume\"");
  if (!driver.volumes.contains(volume->second))
    return refuse(Status::invalid_argument, "volumes.json on node {} has no volume {}", driver.node, volume->second);
  return volume->second;
}

/// See ClaimRecord::overcommit.
Result<double> overcommit_in(const Parameters& parameters) {
  const auto found = parameters.find("overcommit");
  if (found == parameters.end()) return 0;
  const std::string& text = found->second;
  double factor = 0;
  const char* end = text.data() + text.size();
  if (std::from_chars(text.data(), end, factor).ptr == end && std::isfinite(factor) && factor > 0) return factor;
  return refuse(Status::invalid_argument,
                "overcommit must be a multiple of the volume's size above 0, such as 1 or 1.5, and not {}", text);
}

/// The ID of the claim or snapshot that is to be copied, or empty.
const std::string& source_in(const v1::CreateVolumeRequest& request) {
  const v1::VolumeContentSource& source = request.volume_content_source();
  return source.has_snapshot() ? source.snapshot().snapshot_id() : source.volume().volume_id();
}

Result<> check_capabilities(const Capabilities& capabilities) {
  for (const v1::VolumeCapability& capability : capabilities)
    TRY_VOID(bind_flags_of(capability));
  return {};
}

Result<> check_range(const v1::CapacityRange& range) {
  if (range.required_bytes() < 0 || range.limit_bytes() < 0)
    return refuse(Status::invalid_argument, "a size must not be negative");
  if (range.limit_bytes() != 0 && range.limit_bytes() < range.required_bytes())
    return refuse(Status::invalid_argument, "the size limit is below the required size");
  return {};
}

bool is_in_range(std::int64_t bytes, const v1::CapacityRange& range) {
  return bytes >= range.required_bytes() && (range.limit_bytes() == 0 || bytes <= range.limit_bytes());
}

/// The size for a claim. `fallback` is used, as far as it fits, if the range requires no size.
Result<std::int64_t> choose_size(const Claims& claims, const v1::CapacityRange& range, std::int64_t fallback) {
  TRY(const Claims::Space space, claims.space());
  const std::int64_t limit = range.limit_bytes() != 0 ? range.limit_bytes() : std::numeric_limits<std::int64_t>::max();
  const std::int64_t most = std::min(space.total_bytes, limit) / kSizeStepBytes * kSizeStepBytes;
  const std::int64_t least =
      std::max(range.required_bytes() != 0 ? range.required_bytes() : std::min(fallback, most), kLeastClaimBytes);
  if (least > most)
    return refuse(Status::out_of_range,
                  "no size fits the request: a claim is a multiple of {} bytes, from {} up to the volume's {} bytes",
                  kSizeStepBytes, kLeastClaimBytes, space.total_bytes);
  return (least + kSizeStepBytes - 1) / kSizeStepBytes * kSizeStepBytes;
}

Result<> check_create(const v1::CreateVolumeRequest& request) {
  TRY_VOID(check_requested_name(request.name()));
  if (request.volume_capabilities().empty())
    return refuse(Status::invalid_argument, "the volume capabilities are missing");
  if (!request.mutable_parameters().empty())
    return refuse(Status::invalid_argument, "volume attributes classes are not supported");
  if (request.has_volume_content_source() && source_in(request).empty())
    return refuse(Status::invalid_argument, "the data source must name a claim or a snapshot");
  TRY_VOID(overcommit_in(request.parameters()));
  TRY_VOID(check_range(request.capacity_range()));
  return check_capabilities(request.volume_capabilities());
}

const char* name_of_mode(v1::VolumeCapability::AccessMode::Mode mode) {
  using Mode = v1::VolumeCapability::AccessMode;
  if (mode == Mode::MULTI_NODE_MULTI_WRITER) return "ReadWriteMany";
  if (mode == Mode::MULTI_NODE_READER_ONLY) return "ReadOnlyMany";
  return mode == Mode::SINGLE_NODE_SINGLE_WRITER ? "ReadWriteOncePod" : "ReadWriteOnce";
}

/// The provisioner sends the names with --extra-create-metadata.
ClaimRecord record_for(const v1::CreateVolumeRequest& request) {
  ClaimRecord record{.source = source_in(request), .overcommit = overcommit_in(request.parameters()).value_or(0)};
  for (const auto& [key, value] : request.parameters()) {
    if (key == "csi.storage.k8s.io/pvc/name") record.name = value;
    if (key == "csi.storage.k8s.io/pvc/namespace") record.name_space = value;
  }
  for (const v1::VolumeCapability& capability : request.volume_capabilities())
    record.access_modes.emplace_back(name_of_mode(capability.access_mode().mode()));
  record.mount_options = mount_options_of(request.volume_capabilities(0));
  return record;
}

Result<ClaimId> source_id_in(const v1::CreateVolumeRequest& request) {
  if (!request.volume_content_source().has_snapshot()) return claim_id_of(source_in(request));
  if (const std::optional<ClaimId> id = ClaimId::parse_snapshot(source_in(request))) return *id;
  return refuse(Status::not_found, "{} is not the ID of a snapshot, which has the form VOLUME/NAME.snapshot",
                source_in(request));
}

Result<> copy_into_claim(Driver& driver, const Claims& claims, const ClaimLock& lock, const ClaimId& id,
                         const v1::CreateVolumeRequest& request, ClaimRecord& record) {
  TRY(const ClaimId source_id, source_id_in(request));
  if (record.source == id.text()) return refuse(Status::not_found, "the claim {} does not exist", record.source);
  TRY(const Claims source_claims, driver.open_claims(source_id.volume));
  TRY(const ClaimLock source_lock, source_claims.lock_after_copy(source_id.name, &Claims::lock_shared));
  TRY(CloneSource source, source_claims.open_source(source_lock, source_id.name));
  TRY(record.capacity_bytes, choose_size(claims, request.capacity_range(), source.record.capacity_bytes));
  if (record.capacity_bytes < source.record.capacity_bytes)
    return refuse(Status::out_of_range, "a copy needs at least the {} bytes of its source",
                  source.record.capacity_bytes);
  record.used_bytes = source.used_bytes;
  TRY_VOID(claims.reserve(lock, id.name, record));
  if (request.volume_content_source().has_volume()) {
    if (Result<> cut = source.switch_to_view(driver.views.at(source_id.volume), source_id.name); !cut) {
      claims.discard(lock, id.name);
      return cut;
    }
  }
  return claims.complete(lock, id.name, record, &source);
}

Result<ClaimRecord> create_claim(Driver& driver, const Claims& claims, const ClaimLock& lock, const ClaimId& id,
                                 const v1::CreateVolumeRequest& request) {
  ClaimRecord record = record_for(request);
  if (record.source.empty()) {
    TRY(record.capacity_bytes, choose_size(claims, request.capacity_range(), kDefaultClaimBytes));
    TRY_VOID(claims.reserve(lock, id.name, record));
    TRY_VOID(claims.complete(lock, id.name, record, nullptr));
  } else {
    TRY_VOID(copy_into_claim(driver, claims, lock, id, request, record));
  }
  driver.log.info("created {} with {} bytes{}", id.text(), record.capacity_bytes,
                  record.source.empty() ? "" : " from " + record.source);
  return record;
}

Result<v1::CreateVolumeResponse> create_volume(Driver& driver, const v1::CreateVolumeRequest& request) {
  TRY_VOID(check_create(request));
  TRY(const std::string volume, volume_named_by(driver, request.parameters()));
  const ClaimId id = ClaimId::for_request(volume, request.name());
  TRY(const Claims claims, driver.open_claims(volume));
  TRY(const ClaimLock lock, claims.lock(id.name));
  Result<ClaimRecord> record = claims.record(id.name);
  if (record) {
    TRY_VOID(claims.make_durable());
  } else if (status_of(record.error()) == Status::not_found) {
    record = create_claim(driver, claims, lock, id, request);
  }
  if (!record) return std::unexpected(record.error());
  if (!is_in_range(record->capacity_bytes, request.capacity_range()) || record->source != source_in(request))
    return refuse(Status::already_exists, "the claim {} exists, with {} bytes and {}", id.text(),
                  record->capacity_bytes, record->source.empty() ? "no source" : "the source " + record->source);
  v1::CreateVolumeResponse reply;
  v1::Volume& created = *reply.mutable_volume();
  created.set_volume_id(id.text());
  created.set_capacity_bytes(record->capacity_bytes);
  if (!record->source.empty()) *created.mutable_content_source() = request.volume_content_source();
  return reply;
}

Result<v1::Empty> delete_volume(Driver& driver, const v1::DeleteVolumeRequest& request) {
  const Result<ClaimId> id = claim_id_of(request.volume_id());
  if (!id && status_of(id.error()) == Status::not_found) return v1::Empty();
  if (!id) return std::unexpected(id.error());
  TRY(const Claims claims, driver.open_claims(id->volume));
  TRY(const ClaimLock lock, claims.lock(id->name));
  TRY(const ClaimLock unused, ClaimUsers(driver.volumes.at(id->volume), claims, id->name).lock_unused());
  TRY_VOID(claims.remove(lock, id->name));
  driver.log.info("deleted {}", id->text());
  return v1::Empty();
}

Result<v1::ControllerExpandVolumeResponse> expand_volume(Driver& driver,
                                                         const v1::ControllerExpandVolumeRequest& request) {
  const v1::CapacityRange& range = request.capacity_range();
  if (range.required_bytes() == 0 && range.limit_bytes() == 0)
    return refuse(Status::invalid_argument, "the capacity range is missing");
  TRY_VOID(check_range(range));
  if (request.has_volume_capability()) TRY_VOID(bind_flags_of(request.volume_capability()));
  TRY(const ClaimId id, claim_id_of(request.volume_id()));
  TRY(const Claims claims, driver.open_claims(id.volume));
  TRY(const ClaimLock lock, claims.lock(id.name));
  TRY(ClaimRecord record, claims.record(id.name));
  if (record.capacity_bytes < range.required_bytes()) {
    TRY(record.capacity_bytes, choose_size(claims, range, record.capacity_bytes));
  }
  // This also repairs the quota after an interrupted expansion.
  TRY_VOID(claims.resize(lock, id.name, record));
  driver.log.info("{} has {} bytes", id.text(), record.capacity_bytes);
  v1::ControllerExpandVolumeResponse reply;
  reply.set_capacity_bytes(record.capacity_bytes);
  return reply;
}

Result<v1::ValidateVolumeCapabilitiesResponse> validate_capabilities(
    Driver& driver, const v1::ValidateVolumeCapabilitiesRequest& request) {
  if (request.volume_capabilities().empty())
    return refuse(Status::invalid_argument, "the volume capabilities are missing");
  TRY(const ClaimId id, claim_id_of(request.volume_id()));
  TRY(const Claims claims, driver.open_claims(id.volume));
  TRY_VOID(claims.open_data(id.name));
  v1::ValidateVolumeCapabilitiesResponse reply;
  if (const Result<> supported = check_capabilities(request.volume_capabilities()); !supported) {
    reply.set_message(supported.error().describe());
  } else if (!request.parameters().empty() && volume_named_by(driver, request.parameters()) != id.volume) {
    reply.set_message("the parameters are not those of the claim");
  } else {
    *reply.mutable_confirmed()->mutable_volume_capabilities() = request.volume_capabilities();
    *reply.mutable_confirmed()->mutable_parameters() = request.parameters();
  }
  return reply;
}

/// Without parameters, the question is about all volumes.
Result<v1::GetCapacityResponse> measure_capacity(Driver& driver, const v1::GetCapacityRequest& request) {
  v1::GetCapacityResponse reply;
  if (!check_capabilities(request.volume_capabilities())) return reply;
  std::string wanted;
  if (!request.parameters().empty()) {
    TRY(wanted, volume_named_by(driver, request.parameters()));
  }
  TRY(const double overcommit, overcommit_in(request.parameters()));
  for (const auto& [name, volume] : driver.volumes) {
    if (!wanted.empty() && name != wanted) continue;
    TRY(const Claims claims, driver.open_claims(name, Driver::Caller::background));
    TRY(const Claims::Space space, claims.space());
    std::int64_t available = space.free_bytes;
    std::int64_t largest = space.total_bytes;
    if (overcommit != 0) {
      TRY(const std::int64_t left, claims.uncommitted_bytes(overcommit));
      available = std::max<std::int64_t>(left, 0) / kSizeStepBytes * kSizeStepBytes;
      largest = std::min(largest, available);
    }
    reply.set_available_capacity(reply.available_capacity() + available);
    reply.mutable_maximum_volume_size()->set_value(std::max(reply.maximum_volume_size().value(), largest));
  }
  return reply;
}

Result<v1::ControllerGetCapabilitiesResponse> controller_capabilities(const v1::Empty&) {
  using Rpc = v1::ControllerServiceCapability::RPC;
  v1::ControllerGetCapabilitiesResponse reply;
  for (const Rpc::Type type : {Rpc::CREATE_DELETE_VOLUME, Rpc::GET_CAPACITY, Rpc::CLONE_VOLUME, Rpc::EXPAND_VOLUME,
                               Rpc::SINGLE_NODE_MULTI_WRITER, Rpc::CREATE_DELETE_SNAPSHOT, Rpc::LIST_SNAPSHOTS})
    reply.add_capabilities()->mutable_rpc()->set_type(type);
  return reply;
}

}  // namespace

Result<v1::GetCapacityResponse> get_capacity(Driver& driver, const v1::GetCapacityRequest& request) {
  return result_within(kMeasurementTakes, [&driver, request] { return measure_capacity(driver, request); })
      .value_or(refuse(Status::unavailable, "the mount on node {} does not reply", driver.node));
}

Methods controller_service(Driver& driver) {
  return {
      {"/csi.v1.Controller/ControllerGetCapabilities", unary<v1::Empty>(controller_capabilities)},
      {"/csi.v1.Controller/CreateVolume", unary<v1::CreateVolumeRequest>(driver.bind(create_volume))},
      {"/csi.v1.Controller/DeleteVolume", unary<v1::DeleteVolumeRequest>(driver.bind(delete_volume))},
      {"/csi.v1.Controller/ControllerExpandVolume",
       unary<v1::ControllerExpandVolumeRequest>(driver.bind(expand_volume))},
      {"/csi.v1.Controller/ValidateVolumeCapabilities",
       unary<v1::ValidateVolumeCapabilitiesRequest>(driver.bind(validate_capabilities))},
      {"/csi.v1.Controller/GetCapacity", unary<v1::GetCapacityRequest>(driver.bind(get_capacity))},
  };
}

}  // namespace corral::csi
