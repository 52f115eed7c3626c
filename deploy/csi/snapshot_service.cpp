// The snapshot calls of the CSI Controller service. The status codes are those of the "Errors" tables in the
// specification's spec.md.
//
// A snapshot is a copy of a claim, which is made from a view (volume_views.h). CreateSnapshot replies after the cut,
// because a backup keeps its applications frozen until then. The copy holds the snapshot's lock. So a snapshot without
// data whose lock is free has lost its view, and stays failed: a new cut would show another instant than was reported.
#include <limits>
#include <thread>

#include "deploy/csi/driver.h"
#include "deploy/csi/files.h"

namespace corral::csi {

namespace {

v1::Snapshot describe_snapshot(const ClaimId& id, const StoredSnapshot& stored) {
  v1::Snapshot snapshot;
  snapshot.set_snapshot_id(id.text());
  snapshot.set_source_volume_id(stored.record.source);
  snapshot.set_size_bytes(stored.record.capacity_bytes);
  snapshot.mutable_creation_time()->set_seconds(stored.record.taken_at);
  snapshot.set_ready_to_use(stored.is_complete);
  return snapshot;
}

/// All that the copy needs after the reply. The lock comes last, so a snapshot that is ready need not wait for the end
/// of its view.
struct SnapshotCopy {
  ClaimId id;
  Claims claims;
  ClaimRecord record;
  CloneSource source;
  ClaimLock lock;

  Result<> cut(VolumeViews& views, const std::string& source_name) {
    TRY_VOID(source.switch_to_view(views, source_name));
    record.taken_at = std::chrono::system_clock::to_time_t(source.view->taken_at);
    return claims.record_cut(lock, id.name, record);
  }

  void run(const Logger& log) const {
    const Result<> copied = claims.complete(lock, id.name, record, &source);
    if (copied) return log.info("the snapshot {} of {} is ready", id.text(), record.source);
    log.error("the snapshot {} has failed: {}", id.text(), copied.error().describe());
    claims.record_failure(lock, id.name, copied.error());
  }
};

Result<StoredSnapshot> take_snapshot(Driver& driver, Claims claims, ClaimLock lock, const ClaimId& id,
                                     const ClaimId& source_id) {
  // The source may be deleted as soon as the view has it.
  TRY(const ClaimLock source_lock, claims.lock_shared(source_id.name));
  TRY(CloneSource source, claims.open_source(source_lock, source_id.name));
  ClaimRecord record = source.record;
  record.source = source_id.text();
  record.used_bytes = source.used_bytes;
  TRY_VOID(claims.reserve(lock, id.name, record));
  SnapshotCopy copy{id, std::move(claims), std::move(record), std::move(source), std::move(lock)};
  if (const Result<> cut = copy.cut(driver.views.at(id.volume), source_id.name); !cut) {
    copy.claims.discard(copy.lock, id.name);
    return std::unexpected(cut.error());
  }
  StoredSnapshot stored{.record = copy.record};
  copy.claims.set_call({});
  std::thread([copy = std::move(copy), log = driver.log] { copy.run(log); }).detach();
  return stored;
}

Result<StoredSnapshot> find_or_take(Driver& driver, const ClaimId& id, const ClaimId& source) {
  TRY(Claims claims, driver.open_claims(id.volume));
  Result<ClaimLock> lock = claims.lock(id.name);
  if (!lock && status_of(lock.error()) != Status::aborted) return std::unexpected(lock.error());
  Result<StoredSnapshot> found = claims.snapshot(id.name);
  if (!found && status_of(found.error()) == Status::not_found) {
    if (!lock) return std::unexpected(lock.error());
    return take_snapshot(driver, std::move(claims), *std::move(lock), id, source);
  }
  if (found && found->record.source != source.text())
    return refuse(Status::already_exists, "the snapshot {} exists, with the source {}", id.text(),
                  found->record.source);
  if (found && lock && !found->is_complete)
    return refuse(Status::internal, "the snapshot {} has failed, so delete it and take another: {}", id.text(),
                  found->failure.empty() ? "its copy was interrupted" : found->failure);
  TRY_VOID(claims.make_durable());
  return found;
}

Result<v1::CreateSnapshotResponse> create_snapshot(Driver& driver, const v1::CreateSnapshotRequest& request) {
  TRY_VOID(check_requested_name(request.name()));
  for (const auto& [key, value] : request.parameters())
    if (!key.starts_with("csi.storage.k8s.io/"))
      return refuse(Status::invalid_argument, "unknown parameter {}; a snapshot class has none", key);
  TRY(const ClaimId source, claim_id_of(request.source_volume_id()));
  const ClaimId id = ClaimId::for_snapshot(source.volume, request.name());
  TRY(const StoredSnapshot stored, find_or_take(driver, id, source));
  v1::CreateSnapshotResponse reply;
  *reply.mutable_snapshot() = describe_snapshot(id, stored);
  return reply;
}

Result<v1::Empty> delete_snapshot(Driver& driver, const v1::DeleteSnapshotRequest& request) {
  if (request.snapshot_id().empty()) return refuse(Status::invalid_argument, "the snapshot ID is missing");
  const std::optional<ClaimId> id = ClaimId::parse_snapshot(request.snapshot_id());
  if (!id) return v1::Empty();
  TRY(const Claims claims, driver.open_claims(id->volume));
  TRY(const ClaimLock lock, claims.lock_after_copy(id->name, &Claims::lock));
  TRY_VOID(claims.remove(lock, id->name));
  driver.log.info("deleted {}", id->text());
  return v1::Empty();
}

/// Adds the volume's snapshots that the request asks for, by their IDs.
Result<> collect_snapshots(Driver& driver, const std::string& volume, const v1::ListSnapshotsRequest& request,
                           std::map<std::string, v1::Snapshot>& into) {
  const auto allows = [&volume](const std::string& filter) {
    return filter.empty() || filter.starts_with(volume + "/");
  };
  if (!allows(request.snapshot_id()) || !allows(request.source_volume_id())) return {};
  TRY(const Claims claims, driver.open_claims(volume));
  TRY(const std::set<std::string> names, claims.snapshot_names());
  for (const std::string& name : names) {
    const ClaimId id{volume, name};
    if (!request.snapshot_id().empty() && id.text() != request.snapshot_id()) continue;
    const Result<StoredSnapshot> stored = claims.snapshot(name);
    if (!stored && status_of(stored.error()) != Status::not_found) {
      // A damaged record costs only its own snapshot.
      if (stored.error().code() != EINVAL || !request.snapshot_id().empty()) return std::unexpected(stored.error());
      driver.log.error("{} is not listed: {}", id.text(), stored.error().describe());
    }
    if (stored && (request.source_volume_id().empty() || stored->record.source == request.source_volume_id()))
      into.emplace(id.text(), describe_snapshot(id, *stored));
  }
  return claims.make_durable();
}

/// A token is the ID of the next entry, so it stays valid while snapshots come and go.
Result<v1::ListSnapshotsResponse> list_snapshots(Driver& driver, const v1::ListSnapshotsRequest& request) {
  if (request.max_entries() < 0) return refuse(Status::invalid_argument, "max_entries must not be negative");
  if (!request.starting_token().empty() && !ClaimId::parse_snapshot(request.starting_token()))
    return refuse(Status::aborted, "the starting token is invalid; list again without one");
  std::map<std::string, v1::Snapshot> found;
  for (const auto& [name, volume] : driver.volumes)
    TRY_VOID(collect_snapshots(driver, name, request, found));
  const int most = request.max_entries() != 0 ? request.max_entries() : std::numeric_limits<int>::max();
  v1::ListSnapshotsResponse reply;
  auto next = found.lower_bound(request.starting_token());
  for (; next != found.end() && reply.entries_size() < most; ++next)
    *reply.add_entries()->mutable_snapshot() = next->second;
  if (next != found.end()) reply.set_next_token(next->first);
  return reply;
}

}  // namespace

Methods snapshot_service(Driver& driver) {
  return {
      {"/csi.v1.Controller/CreateSnapshot", unary<v1::CreateSnapshotRequest>(driver.bind(create_snapshot))},
      {"/csi.v1.Controller/DeleteSnapshot", unary<v1::DeleteSnapshotRequest>(driver.bind(delete_snapshot))},
      {"/csi.v1.Controller/ListSnapshots", unary<v1::ListSnapshotsRequest>(driver.bind(list_snapshots))},
  };
}

}  // namespace corral::csi
