/// Watches the shared disk: which node writes what when. Tells the trace, and checks what fencing promises: a journal
/// is read for replay only when its owner can write no more, and nothing of the owner's lands from then on. And, with
/// LogWatch, the order in which each node writes.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "journal/offline/journals.h"
#include "test/sim/cluster/history.h"
#include "test/sim/cluster/log_watch.h"
#include "test/sim/cluster/trace.h"
#include "test/support/simulated_disk.h"

namespace corral::sim {

class DiskWatch final : public DiskWatcher {
 public:
  /// Both outlive it.
  DiskWatch(SimulatedDisk& disk, Trace& trace);
  ~DiskWatch() override { disk_.set_watcher(nullptr); }

  std::function<void(const std::string& what)> violation;
  /// The life's key has gone from the disk.
  std::function<void(LifeId life)> on_fenced;

  /// Reads of whole chunks then do not count as the start of a replay, which begins with single blocks.
  bool expects_snapshots = false;

  /// Where the journals lie.
  void set_journals(const std::vector<OfflineJournal>& journals, std::uint32_t block_shift) {
    block_bytes_ = 1U << block_shift;
    log_watch_.set_journals(maps_of(journals), ondisk::Geometry(1u << block_shift));
  }
  void add_nexus(NexusId nexus, LifeId life, std::string node);
  /// A node also reads the journals of living nodes, for the epoch of the seals. Its log shows when it reads to replay.
  void logged(const std::string& node, std::string_view line);
  /// The life is a member now and may write.
  void mounted(LifeId life, JournalId journal);
  /// For a disk that keeps no node from writing: the life's host was reset, or its process is gone.
  void ended(LifeId life) { nexuses_[nexus_of(life)].ended = true; }
  /// True once for a life that was fenced and is registered anew, without a node having replayed its journal: the
  /// target had forgotten all keys meanwhile.
  bool writes_again(LifeId life);
  /// Its journal is clean and not its own any more.
  void unmounted(LifeId life);
  /// It has left in order.
  void left(LifeId life);
  /// Disk and nodes lost power: nothing is on its way, no node lives.
  void power_lost();

  std::uint64_t writes() const { return writes_; }

 private:
  struct Nexus {
    LifeId life = 0;
    std::string node;
    bool may_write = false;  ///< it could, once it was mounted
    bool replayed = false;   ///< another node has begun to replay its journal
    bool ended = false;
  };

  /// A node's read of another node's journal.
  struct Look {
    NexusId owner;
    bool was_early = false;  ///< the owner could still write
  };
  struct Reader {
    std::optional<Look> last;
    bool is_searching = false;  ///< for the head, in order to replay
  };

  void begin_replay(const std::string& node, JournalId journal, Look look);
  void disk_event(const DiskEvent& event) override;
  void disk_read(std::uint64_t offset_bytes, std::uint64_t length_bytes, NexusId nexus) override;
  void reservations_changed(NexusId nexus) override;
  bool may_write(NexusId victim) const;
  std::string_view node_of(NexusId nexus) const;
  NexusId nexus_of(LifeId life) const;

  SimulatedDisk& disk_;
  Trace& trace_;
  LogWatch log_watch_;
  std::map<NexusId, Nexus> nexuses_;
  std::map<JournalId, NexusId> owners_;       ///< the last to mount with each journal
  std::optional<Duration> unreserved_since_;  ///< the target has forgotten all keys
  std::map<std::string, std::map<JournalId, Reader>> readers_;
  bool has_seen_replay_ = false;
  std::uint64_t writes_ = 0;
  std::uint32_t block_bytes_ = 0;
};

}  // namespace corral::sim
