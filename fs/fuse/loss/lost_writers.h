/// Remembers which processes have changed the unsynced files (mount option lostwriters). If those changes are lost, the
/// processes would read older data than they wrote, so the next incarnation awaits their exit. This class does no I/O.
#pragma once

#include <cstdint>
#include <limits>
#include <map>
#include <utility>

#include "base/strong.h"
#include "fs/fuse/kernel/caller_process.h"
#include "fs/fuse/loss/loss_record.h"

namespace corral {

class LostWriters {
 public:
  explicit LostWriters(LossRecord& record) : record_(record) {}
  void restore();

  /// The thread has changed the file again. Returns false if it is not on record.
  bool renew(BlockNo inode, std::uint32_t thread);
  void add(BlockNo inode, std::uint32_t thread, const CallerProcess& caller);
  bool empty() const { return writers_.empty(); }
  /// Stands for all changes so far.
  std::uint64_t mark() const { return changes_; }
  /// The changes up to the mark are durable, in one file or in all.
  void drop(BlockNo inode, std::uint64_t mark = std::numeric_limits<std::uint64_t>::max());
  void drop_all(std::uint64_t mark);

  /// The opener of a handle stands in where a request does not identify its caller.
  void opened(std::uint64_t handle, const CallerProcess& opener);
  void closed(std::uint64_t handle);
  const CallerProcess* opener_of(std::uint64_t handle) const;

  /// All writers on record have lost changes.
  void lose();
  /// The process and its main process must exit before the next incarnation serves.
  void await(const CallerProcess& writer);
  /// By PID, a time at which the process existed (CallerProcess::seen_at).
  const std::map<std::uint32_t, std::uint64_t>& awaited() const { return awaited_; }
  /// The awaited processes have exited.
  void stop_awaiting();

 private:
  struct Writer {
    CallerProcess caller;
    std::uint64_t last_change = 0;
  };
  using Writers = std::map<std::pair<BlockNo, std::uint32_t>, Writer>;
  void drop_between(Writers::iterator first, Writers::iterator end, std::uint64_t mark);

  LossRecord& record_;
  Writers writers_;
  std::map<std::uint64_t, CallerProcess> openers_;
  std::uint64_t changes_ = 0;
  std::map<std::uint32_t, std::uint64_t> awaited_;
};

}  // namespace corral
