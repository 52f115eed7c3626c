#include "cluster/volume_gate.h"

#include "cluster/lost_area.h"
#include "cluster/node_witness.h"
#include "cluster/sole_use.h"
#include "cluster/sole_user_process.h"
#include "disk/open_device.h"

namespace corral::cluster {

namespace {

StorageOptions options_for(Purpose purpose, bool claimed) {
  switch (purpose) {
    case Purpose::look:
      return {.read_only = true, .exclusive = false, .shared_file = true};
    case Purpose::manage:
      return {.exclusive = false, .shared_file = true};
    case Purpose::fill:
      return {.exclusive = false};
    case Purpose::join:
      return {.claimed = claimed, .shared_file = true};
    case Purpose::read:
      return {.read_only = true, .claimed = claimed};
    case Purpose::write:
    case Purpose::format:
      return {.claimed = claimed};
  }
  return {};
}

/// What check_use() finds where nothing is in the way.
struct Opening {
  NoLivingNode vacancy{};
  /// Nodes of other hosts could mount the volume meanwhile. An image file is one host's, and no other can use it.
  bool others_may_come = false;
};

bool wants_it_alone(Purpose purpose) {
  return purpose == Purpose::read || purpose == Purpose::write || purpose == Purpose::format;
}

Task<Result<NoLivingNode>> check_use(EventLoop& loop, Device& device, ClusterArea area, SoleUse use) {
  const Result<Header> header = co_await area.read_header();
  if (!header && header.error().code() == EPROTONOSUPPORT)
    co_return std::unexpected(header.error().within(device.name()));
  // Without the cluster's secret no node answers.
  NodeWitness witness(loop, header.value_or(Header()));
  co_return co_await check_no_node_lives(loop.executor(), area, use, witness);
}

Task<Result<Opening>> check_use(EventLoop& loop, Device& device, Purpose purpose) {
  Opening opening;
  const auto volume = co_await VolumeReader::open(device);
  if (!volume && volume.error().code() == EPROTONOSUPPORT) co_return std::unexpected(volume.error());
  if (volume) {
    const auto area = co_await ClusterArea::find(*volume);
    const SoleUse use = purpose == Purpose::read ? SoleUse::reading : SoleUse::writing;
    if (area) {
      CO_TRY(opening.vacancy, co_await check_use(loop, device, *area, use));
      opening.others_may_come = device.life_locks() == nullptr;
      co_return opening;
    }
    if (area.error().code() == ENOENT) co_return opening;
  }
  // Living nodes may use a damaged volume, and no other node can mount it. Dead ones are not in the way: the volume may
  // be no more.
  const auto lost = co_await find_lost_area(loop.executor(), device);
  if (lost) {
    CO_TRY(opening.vacancy, co_await check_use(loop, device, *lost, SoleUse::reading));
  }
  co_return opening;
}

}  // namespace

Task<Result<OpenedVolume>> open_volume(EventLoop& loop, std::string name, Purpose purpose, bool claimed) {
  OpenedVolume opened;
  std::shared_ptr<SoleUserProcess> sign;
  if (wants_it_alone(purpose)) {
    CO_TRY(auto looked_at, co_await open_device(loop, name, options_for(Purpose::look, false)));
    auto alone = co_await check_use(loop, *looked_at, purpose);
    co_await looked_at->close();
    looked_at.reset();
    if (!alone) co_return std::unexpected(alone.error());
    opened.copied_from = std::move(alone->vacancy.copied_from);
    if (purpose == Purpose::write && alone->others_may_come) {
      CO_TRY(sign, co_await SoleUserProcess::start(loop, name, std::move(alone->vacancy.silent)));
    }
  }
  CO_TRY(opened.device, co_await open_device(loop, std::move(name), options_for(purpose, claimed)));
  opened.device->accompany(std::move(sign));
  co_return opened;
}

Task<Result<>> check_still_unused(EventLoop& loop, const OpenedVolume& volume) {
  CO_TRY_VOID(co_await check_use(loop, *volume.device, Purpose::format));
  co_return Result<>{};
}

void give_up_sign(const OpenedVolume& volume) {
  volume.device->accompany(nullptr);
}

std::string next_step_for_copy(const OpenedVolume& volume) {
  if (volume.copied_from.empty()) return {};
  const std::string& name = volume.device->name();
  return fmt::format("{}: a copy of the disk of {}: {}", name, describe_nodes(volume.copied_from),
                     advice_for_copy(name));
}

}  // namespace corral::cluster
