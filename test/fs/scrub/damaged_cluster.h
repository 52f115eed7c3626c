/// A volume with every kind of block, and simulated nodes that meet damage in one of them.
#pragma once

#include <list>

#include "fs/scrub/scrub.h"
#include "test/sim/workload.h"
#include "test/support/mounted_cluster.h"

namespace corral::test {

struct Target {
  std::string what;
  BlockNo block;
  /// Calls may fail on this path and below it, and nowhere else.
  std::string path = "(none)";
  /// What a scrub with --repair says.
  scrub::Remedy remedy = scrub::Remedy::fsck;
  bool can_be_deleted = true;
};

struct FilledVolume {
  DiskImage image;
  std::map<std::string, std::string> files;  ///< the contents by path
  std::vector<Target> targets;
};
const FilledVolume& filled_volume();

enum class Harm : std::uint8_t { zeros, garbage, bad_sector };

class DamagedCluster : public MountedCluster, private DiskWatcher {
 public:
  DamagedCluster(std::uint32_t count, std::uint64_t seed, DiskImage image = filled_volume().image);
  ~DamagedCluster() override;

  /// A bad sector lasts until it is written.
  void harm(BlockNo block, Harm how);
  Filesystem& filesystem(std::uint32_t node) { return *nodes[node]->filesystem; }
  /// Random operations of every kind, in the background. finish_clients() checks their results.
  void start_client(std::uint32_t node, std::uint32_t operations);
  bool has_clients() const;
  void finish_clients();
  void kill_and_restart(std::uint32_t node);
  std::vector<scrub::Verdict> scrub(std::uint32_t node, const scrub::Options& options = {});
  void stop();

  std::map<std::uint32_t, scrub::DamageMonitor> monitors;

 private:
  void disk_event(const DiskEvent& event) override;
  void disk_read(std::uint64_t, std::uint64_t, NexusId) override {}
  void reservations_changed(NexusId) override {}

  std::list<sim::Client> clients_;
  std::map<std::uint32_t, Scope> work_;
  std::uint64_t bad_offset_ = 0;
  std::map<std::shared_ptr<SimulatedDevice>, std::uint64_t> faults_;
};

Task<Result<std::vector<scrub::Verdict>>> scrub_to_end(Filesystem& filesystem, scrub::DamageMonitor& monitor,
                                                       scrub::Options options);
std::string describe(const std::vector<scrub::Verdict>& verdicts);
/// The references that the kernel would hold are taken, and never dropped.
Task<Result<BlockNo>> resolve(Filesystem& filesystem, std::string path);
/// `fsck.corral -y`, or `-p`.
DiskImage after_fsck(const DiskImage& image, bool preen = false);

}  // namespace corral::test
