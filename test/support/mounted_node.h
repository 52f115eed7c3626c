/// One node of a cluster on a simulated disk and network: filesystem, lock manager, membership, fencing; all that
/// production has but the kernel and the wires.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "fence/storage_check.h"
#include "fs/core/filesystem.h"
#include "fs/node/cluster_node.h"
#include "fs/node/mount_hints.h"
#include "fs/node/node_devices.h"
#include "journal/offline/volume_reader.h"
#include "test/support/no_programs.h"
#include "test/support/scripted_clone_detector.h"
#include "test/support/simulated_device.h"
#include "test/support/simulated_links.h"
#include "test/support/simulated_volume.h"
#include "test/support/simulated_watchdog.h"

namespace corral::test {

/// One life. Destroying it is the node's death.
class MountedNode {
 public:
  /// All outlive the node.
  struct World {
    Executor& executor;  ///< of disk and network
    Executor& node;      ///< where the node itself runs; may be the same
    SimulatedDisk& disk;
    SimulatedNetwork& network;
    SimulatedLinks::Ends& ends;
  };

  MountedNode(World world, std::uint64_t seed, SimulatedDeviceOptions options, LogSink* sink = nullptr)
      : MountedNode(
            world, std::make_shared<SimulatedDevice>(world.executor, world.disk, seed, std::move(options), &world.node),
            sink) {}
  /// After an upgrade, the next process has the same I_T nexus.
  MountedNode(World world, std::shared_ptr<SimulatedDevice> nexus, LogSink* sink = nullptr)
      : way_to_disk(std::move(nexus)),
        device(*way_to_disk),
        devices(world.node, device),
        links(world.node, world.network, world.ends),
        watchdog(world.executor),
        world_(world),
        sink_(sink != nullptr ? *sink : log) {}
  ~MountedNode() {
    // Each of them is destroyed before what it uses.
    filesystem.reset();
    lock_space.reset();
    node.reset();
  }

  /// False for a host on which a refused write has consequences (fence/probe_writer.h).
  bool may_probe = true;
  /// Puts something of the caller's between the filesystem and its lock space.
  std::function<std::unique_ptr<LockSpace>(LockSpace&)> watch_locks;
  /// Told when the node is a member no more, or its filesystem has withdrawn.
  std::function<void(const Error& why)> on_lost;
  /// The filesystem is written and its journal clean; the node is about to leave.
  std::function<void()> on_unmounted;

  /// Joins the cluster, or continues a saved incarnation, and mounts.
  Task<Result<>> start(std::string name, std::uint32_t journals, MountOptions options, Random random,
                       const SavedNode* saved = nullptr, std::optional<MountHints> hints = {}) {
    std::unique_ptr<MemoizedDevice> layout;
    if (hints) layout = co_await prefetch_layout(world_.node, devices.area, *hints);
    CO_TRY(VolumeReader volume, co_await VolumeReader::open(layout ? static_cast<Device&>(*layout) : devices.area));
    CO_TRY(cluster::ClusterArea found, co_await cluster::ClusterArea::find(volume));
    CO_TRY(cluster::Header header, co_await found.read_header());
    const cluster::ClusterArea area(devices.area, found.offset_bytes());
    const FencingParts parts{world_.node, area,           devices.writes, programs,
                             watchdog,    clone_detector, name,           Logger(sink_)};
    CO_TRY(fencer, co_await choose_fencer(parts, header));
    const StorageCheck check{header, journals, Random(random).next(),
                             may_probe ? direct_writer(area.device()) : WriteSector()};
    if (saved == nullptr) CO_TRY_VOID(co_await check_storage(parts, check));
    cluster::NodeOptions about{.name = std::move(name),
                               .journals = journals,
                               .incarnation = cluster::new_incarnation(world_.node.clock().wall(), random)};
    node = std::make_unique<ClusterNode>(
        ClusterNode::Environment{world_.node, devices.volume, devices.writes, devices.retries, devices.scheduled,
                                 devices.snapshots, links, *fencer, sink_},
        area, header, about, random.split());
    CO_TRY_VOID(saved != nullptr ? co_await node->resume(*saved) : co_await node->join());
    if (watch_locks) lock_space = watch_locks(node->lock_space());
    Filesystem::Environment environment{.executor = world_.node,
                                        .device = devices.snapshots.device(),
                                        .log = sink_,
                                        .random_seed = random.next(),
                                        .lock_space = lock_space ? lock_space.get() : &node->lock_space(),
                                        .journal = node->journal(),
                                        .first_mounter = false,
                                        .withdrawn = [this](const Error& why) { withdrawn(why); }};
    if (layout) environment.handover = {.layout = layout.get(), .log = hints->log};
    CO_TRY(filesystem, co_await Filesystem::mount(std::move(environment), std::move(options)));
    node->set_filesystem(*filesystem);
    node->on_lost = [this](const Error& why) {
      lost = true;
      if (filesystem) filesystem->volume().withdraw(why);
    };
    co_return Result<>{};
  }

  /// Unmounts and leaves.
  Task<Result<>> stop() {
    co_await node->take_filesystem_away();
    CO_TRY_VOID(co_await filesystem->unmount());
    filesystem.reset();
    if (on_unmounted) on_unmounted();
    co_await node->leave();
    co_return Result<>{};
  }

  Operations& operations() { return filesystem->operations(); }
  BlockNo root() const { return filesystem->root(); }

  /// A caller that keeps it for longer than the node lives lets the disk go on with what the node had sent.
  std::shared_ptr<SimulatedDevice> way_to_disk;
  SimulatedDevice& device;
  NodeDevices devices;
  SimulatedLinks links;
  SimulatedWatchdog watchdog;
  LineSink log;
  NoPrograms programs;
  ScriptedCloneDetector clone_detector;
  std::unique_ptr<cluster::Fencer> fencer;
  std::unique_ptr<ClusterNode> node;
  std::unique_ptr<LockSpace> lock_space;
  std::unique_ptr<Filesystem> filesystem;
  bool lost = false;  ///< told that it is a member no more

 private:
  void withdrawn(const Error& why) {
    node->fail(why);
    if (on_lost) on_lost(why);
  }

  World world_;
  LogSink& sink_;
};

}  // namespace corral::test
