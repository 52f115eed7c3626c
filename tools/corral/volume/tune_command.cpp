// corral tune [-t CLUSTER:NAME] [-U UUID] [-p PROTOCOL] [--new-secret] [--accept-mapping] DEVICE: changes a volume
// that is not mounted. corral tune --accept-device TARGET also works on a mounted one.
#include <cstdio>
#include <memory>
#include <optional>

#include <fmt/format.h>
#include <uuid/uuid.h>

#include "base/async/event_loop.h"
#include "dlm/cluster/access/volume_gate.h"
#include "tools/adopt/accept_mapping.h"
#include "tools/adopt/renew_cluster.h"
#include "tools/adopt/superblock.h"
#include "tools/corral/cluster/fencing_session.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/commands.h"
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

struct TuneArguments {
  std::string device;
  std::string lock_table;
  std::string protocol;
  std::string uuid;
  bool accepts_mapping = false;
  bool replaces_secret = false;
  bool accepts_device = false;
};

Result<SuperblockChange> wanted_change(const TuneArguments& arguments) {
  SuperblockChange change;
  if (!arguments.lock_table.empty()) change.lock_table = arguments.lock_table;
  if (!arguments.protocol.empty()) change.lock_protocol = arguments.protocol;
  if (arguments.uuid.empty()) return change;
  uuid_t uuid;
  if (arguments.uuid == "random") {
    uuid_generate(uuid);
  } else if (uuid_parse(arguments.uuid.c_str(), uuid) != 0) {
    return fail(EINVAL, "'{}' is not a UUID", arguments.uuid);
  }
  change.uuid.emplace();
  std::copy_n(uuid, change.uuid->size(), change.uuid->begin());
  return change;
}

int run_tune(const TuneArguments& arguments) {
  if (arguments.accepts_device) {
    if (!arguments.lock_table.empty() || !arguments.uuid.empty() || !arguments.protocol.empty() ||
        arguments.replaces_secret || arguments.accepts_mapping) {
      fmt::print(stderr, "corral: --accept-device cannot be combined with other changes; make them separately\n");
      return kUsage;
    }
    const std::string device = device_behind(arguments.device);
    return report(device, with_fencing(device, false, [&](Executor&, DiskFencing& fencing) {
                    return accept_device(fencing, device);
                  }));
  }
  auto change = wanted_change(arguments);
  if (change && !change->lock_protocol && !change->lock_table && !change->uuid && !arguments.accepts_mapping &&
      !arguments.replaces_secret)
    change = fail(EINVAL, "nothing to change: give -t, -U or -p, or --new-secret or --accept-mapping");
  if (!change) {
    fmt::print(stderr, "corral: {}\n", change.error().describe());
    return kUsage;
  }
  EventLoop loop;
  const bool renews = change->uuid.has_value();
  const auto opened = loop.run_until_done(cluster::open_volume(loop, arguments.device, cluster::Purpose::write));
  if (!opened) return report(arguments.device, std::unexpected(opened.error()));
  const bool is_copy = !opened->copied_from.empty();
  if (renews) cluster::release_exclusive_claim(*opened);
  const Result<> done = loop.run_until_done(
      tune(*opened->device, *std::move(change), is_copy, arguments.accepts_mapping, arguments.replaces_secret));
  const std::string next_step = cluster::next_step_for_copy(*opened);
  loop.run_until_done(opened->device->close());
  if (done && is_copy)
    fmt::print(stderr, "corral: {}\n",
               renews ? arguments.device +
                            ": this copy now has its own cluster identity, and can be mounted beside the original"
                      : next_step);
  return report(arguments.device, done);
}

}  // namespace

void add_tune_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<TuneArguments>();
  CLI::App* command = app.add_subcommand("tune", "Change the name, UUID or lock protocol of an unmounted volume");
  command->add_option("device", arguments->device, "Block device, image file or iscsi://host[:port]/target/lun")
      ->required();
  command->add_option("-t,--lock-table", arguments->lock_table, "CLUSTER:NAME");
  command->add_option("-U,--uuid", arguments->uuid, "UUID of the volume, or \"random\"");
  command->add_option("-p,--lock-protocol", arguments->protocol, "lock_dlm or lock_nolock")
      ->check(CLI::IsMember({"lock_dlm", "lock_nolock"}));
  command->add_flag("--new-secret", arguments->replaces_secret, "Replace the cluster secret");
  command->add_flag("--accept-mapping", arguments->accepts_mapping,
                    "Accept the extents to which a logical volume was moved");
  command->add_flag("--accept-device", arguments->accepts_device, "Accept the device that a volume was copied to");
  command->callback([arguments, &status] { status = run_tune(*arguments); });
}

}  // namespace corral
