#include "tools/corral/volume/tune_command.h"

#include <cstdio>

#include <fmt/format.h>
#include <uuid/uuid.h>

#include "base/async/event_loop.h"
#include "dlm/cluster/access/volume_gate.h"
#include "tools/adopt/accept_mapping.h"
#include "tools/adopt/renew_cluster.h"
#include "tools/corral/cluster/fencing_session.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/outcome.h"
#include "tools/mkfs/new_cluster.h"
#include "tools/mkfs/options.h"

namespace corral {

namespace {

Task<Result<>> renew_cluster_of(const VolumeReader& volume, bool is_copy) {
  const auto area = co_await cluster::ClusterArea::find(volume);
  if (area) co_return co_await renew_cluster(*area, mkfs::new_cluster(volume.device().name()), is_copy);
  co_return area.error().code() == ENOENT ? Result<>{} : std::unexpected(area.error());
}

Task<Result<>> replace_secret_of(const VolumeReader& volume, bool is_copy) {
  // The secret is how a copy asks the original's nodes whether they use this disk, before it would fence them.
  if (is_copy) co_return fail(EINVAL, "this is a copy of a disk: use -U random, which also replaces the secret");
  const auto area = co_await cluster::ClusterArea::find(volume);
  if (!area && area.error().code() == ENOENT)
    co_return fail(ENOENT, "this is not a cluster volume, so it has no secret");
  CO_TRY_VOID(area);
  CO_TRY(cluster::Header header, co_await area->read_header());
  header.secret = mkfs::new_secret();
  // Damage to one copy of the header must not bring the old secret back.
  for (int copy = 0; copy < 2; ++copy) {
    CO_TRY(header, co_await area->write_header(header));
  }
  co_return Result<>{};
}

/// A volume in our care is given another protocol by adopt and release alone, which add and remove the cluster area.
Task<Result<>> tune(Device& device, SuperblockChange change, bool is_copy, bool accepts_mapping, bool replaces_secret) {
  CO_TRY(VolumeReader volume, co_await VolumeReader::open(device));
  const std::string& present = volume.superblock().lock_protocol;
  if (change.lock_protocol && present == mkfs::kLockCorral)
    co_return fail(EINVAL, "{}: this is a Corral cluster volume: use corral release to change its lock protocol",
                   device.name());
  mkfs::FormatOptions resulting;
  resulting.lock_protocol = change.lock_protocol.value_or(present);
  resulting.lock_table = change.lock_table.value_or(volume.superblock().lock_table);
  if (auto checked = mkfs::check_options(resulting); !checked) co_return std::unexpected(checked.error());
  if (replaces_secret && !change.uuid) CO_TRY_VOID(co_await replace_secret_of(volume, is_copy));
  if (accepts_mapping) {
    CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
    CO_TRY_VOID(co_await accept_mapping(area));
  }
  // Two volumes with one UUID are a volume and its copy, and so are their clusters.
  if (change.uuid) CO_TRY_VOID(co_await renew_cluster_of(volume, is_copy));
  co_return co_await change_superblock(volume, std::move(change));
}

Task<Result<>> accept_device(DiskFencing& fencing, std::string device) {
  CO_TRY(const bool has_changed, co_await fencing.accept_device());
  if (has_changed) note_in_syslog(device, "an operator accepted the change of device");
  fmt::print("{}: {}\n", device,
             has_changed ? "accepted as the volume's device" : "no mount has recorded a change of device");
  co_return Result<>{};
}

}  // namespace

TuneCommand::TuneCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("tune", "Change the name, UUID or lock protocol of an unmounted volume");
  command->add_option("device", device_, "Block device, image file or iscsi://host[:port]/target/lun")->required();
  command->add_option("-t,--lock-table", lock_table_, "CLUSTER:NAME");
  command->add_option("-U,--uuid", uuid_, "UUID of the volume, or \"random\"");
  command->add_option("-p,--lock-protocol", protocol_, "lock_dlm or lock_nolock")
      ->check(CLI::IsMember({"lock_dlm", "lock_nolock"}));
  command->add_flag("--new-secret", replaces_secret_, "Replace the cluster secret");
  command->add_flag("--accept-mapping", accepts_mapping_, "Accept the extents to which a logical volume was moved");
  command->add_flag("--accept-device", accepts_device_, "Accept the device that a volume was copied to");
  command->callback([this, &status] { status = run(); });
}

Result<SuperblockChange> TuneCommand::wanted() const {
  SuperblockChange change;
  if (!lock_table_.empty()) change.lock_table = lock_table_;
  if (!protocol_.empty()) change.lock_protocol = protocol_;
  if (uuid_.empty()) return change;
  uuid_t uuid;
  if (uuid_ == "random") {
    uuid_generate(uuid);
  } else if (uuid_parse(uuid_.c_str(), uuid) != 0) {
    return fail(EINVAL, "'{}' is not a UUID", uuid_);
  }
  change.uuid.emplace();
  std::copy_n(uuid, change.uuid->size(), change.uuid->begin());
  return change;
}

int TuneCommand::run() const {
  if (accepts_device_) {
    if (!lock_table_.empty() || !uuid_.empty() || !protocol_.empty() || replaces_secret_ || accepts_mapping_) {
      fmt::print(stderr, "corral: --accept-device cannot be combined with other changes; make them separately\n");
      return kUsage;
    }
    const std::string device = device_behind(device_);
    return report(device, with_fencing(device, false, [&](Executor&, DiskFencing& fencing) {
                    return accept_device(fencing, device);
                  }));
  }
  auto change = wanted();
  if (change && !change->lock_protocol && !change->lock_table && !change->uuid && !accepts_mapping_ &&
      !replaces_secret_)
    change = fail(EINVAL, "nothing to change: give -t, -U or -p, or --new-secret or --accept-mapping");
  if (!change) {
    fmt::print(stderr, "corral: {}\n", change.error().describe());
    return kUsage;
  }
  EventLoop loop;
  const bool renews = change->uuid.has_value();
  const auto opened = loop.run_until_done(cluster::open_volume(loop, device_, cluster::Purpose::write));
  if (!opened) return report(device_, std::unexpected(opened.error()));
  const bool is_copy = !opened->copied_from.empty();
  if (renews) cluster::release_exclusive_claim(*opened);
  const Result<> done =
      loop.run_until_done(tune(*opened->device, *std::move(change), is_copy, accepts_mapping_, replaces_secret_));
  const std::string next_step = cluster::next_step_for_copy(*opened);
  loop.run_until_done(opened->device->close());
  if (done && is_copy)
    fmt::print(stderr, "corral: {}\n",
               renews ? device_ + ": this copy now has its own cluster identity, and can be mounted beside the original"
                      : next_step);
  return report(device_, done);
}

}  // namespace corral
