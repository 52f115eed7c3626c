/// Brings the kernel's i_size of one file to the file's size, by means whose completion the server can see.
///
/// NOTIFY_STORE raises i_size. A GETATTR that the server causes lowers it. Both are read back, and run under a pin of
/// the inode lock if a write or a reply in flight could interfere. docs/internals/COHERENCE.md has the reasoning.
#pragma once

#include <algorithm>
#include <cstdint>
#include <list>
#include <optional>
#include <span>
#include <utility>

#include "base/async/sync.h"
#include "fs/core/locks/peers.h"
#include "fs/core/operations/types.h"
#include "fs/fuse/cache/inode_lock.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "fs/fuse/state/kernel_size.h"

namespace corral {

class LinkCounts;

class SizeSync {
 public:
  SizeSync(CachedFile& file, Executor& executor)
      : file_(file), mutex_(executor), showing_(executor), changed_(executor) {}

  using Goal = KernelSize::Goal;
  /// Returns when i_size has been at the goal, or a pending truncate will set it. A caller that holds the inode lock
  /// passes a pin of itself, and the goal at_least.
  Task<Result<>> settle(Goal goal, InodeLock::Pin pin = {}) { return settle(goal, {}, std::move(pin)); }
  /// Starts settle(exact), unless it is running. changed() is signalled at its end.
  void settle_in_background();
  bool is_settling() const { return settling_; }
  /// It is also signalled at the end of a raise.
  Signal& changed() { return changed_; }
  /// True while an invalidation of the attributes would make the kernel discard the reply that lowers i_size. That
  /// time depends on no lock of the kernel. changed() is signalled at its end.
  bool awaits_refresh() const { return !refreshes_.empty() && !refreshes_.back().is_decided; }
  /// True if settling to this size would wait for the inode lock.
  bool needs_inode_lock(std::uint64_t size) const;
  /// Reads i_size back once, to see whether the kernel has applied the last reply. Empty if that fails.
  Task<std::optional<std::uint64_t>> look();
  /// True if the file could be mapped here, and the call that has grown it to `size` may have yet to raise i_size.
  /// `thread` is the one that asks.
  bool may_lag_behind(std::uint64_t size, std::uint32_t thread) const;
  /// A read past the page cache can see a growth before i_size shows it, and a later call would then find the former
  /// EOF. show() returns when this node's i_size has reached `size`, or the file has become shorter.
  Task<void> show(std::uint64_t size);
  /// The same for the present size, on every node that has the file open. O_DIRECT reads are linearizable by this.
  Task<void> show_everywhere();
  /// True if show_everywhere() has nothing to do for a read up to `end` that holds the inode glock now.
  bool is_shown_everywhere(std::uint64_t end) const;
  /// True if a growth notice can be left to the pending write (take_deferred_growth()).
  bool defer_growth();
  /// These return when the notice may be acknowledged.
  Task<Result<>> follow_growth(NodeSet sender, std::uint64_t size);
  Task<void> follow_truncate(std::uint64_t size);
  /// Raises i_size for a direct write that has its reply. The write may be waiting for the page of a READ, and that
  /// READ for i_size, so there can be no pin. Nothing shows when the notification has taken effect, except its return.
  void overtake_write();
  /// Such a notification must not land after a lowering.
  Task<void> outwait_overtaking();
  /// The reply to a CREATE sets i_size without the inode lock, so a pin does not exclude it. This must precede the pin.
  Task<void> outwait_creation();
  /// A READ is about to fill these bytes in. A lowering that is still in flight zeroes the rest of its last page.
  /// Returns false if that could destroy bytes below i_size.
  bool admit_fill(std::uint64_t offset, std::span<const std::byte> bytes);
  /// True while a lowering has yet to zero the rest of its last page, and a READ of that page can still be admitted.
  /// changed() is signalled at its end.
  bool is_cutting_page() const;

  /// A mount that cannot reach itself leaves each lowering to the next attribute reply. Until then i_size may be as
  /// high as this. The result is 0 if no lowering is outstanding.
  std::uint64_t size_before_lowering() const { return size_before_lowering_; }
  /// An open(2) has had such a reply.
  void note_lowered_by_open() { size_before_lowering_ = 0; }

  /// The file has stayed open while the node was not a member. Call this when its handles are counted again.
  void resume();
  /// True while i_size may lack a resizing that has long returned. A successful settle(exact) ends that.
  bool has_missed_notices() const { return missed_notices_; }
  /// Returns when i_size shows such a resizing. It takes no pin, so the caller's thread may hold the inode lock.
  Task<Result<>> catch_up();

  /// Whether a growth was left to the pending write, which must then settle i_size before its reply.
  bool take_deferred_growth() { return std::exchange(growth_deferred_, false); }

  /// The size may have changed in another way than by the last sender's growing it.
  void distrust_notices() {
    trusted_sender_ = 0;
    shown_ = 0;
    ++distrusts_;
  }
  /// The file had this size when a request of this node locked it.
  void observe(std::uint64_t size);
  /// A request of this node has left the file with this size.
  void set_own_size(std::uint64_t size) { last_size_ = size; }
  bool is_own_size(std::uint64_t size) const { return size == last_size_; }
  bool was_resized_elsewhere() const { return resized_elsewhere_; }
  void note_resized_elsewhere() { resized_elsewhere_ = true; }
  std::optional<std::uint64_t> stale_eof() const { return stale_eof_; }
  /// Whether a WRITE with O_APPEND may have taken this offset from an outdated i_size. If not, the offset is the EOF or
  /// the application has chosen it (RWF_NOAPPEND).
  bool may_be_stale_eof(std::uint64_t offset) const { return stale_eof_ && offset >= *stale_eof_; }
  void note_stale_eof(std::uint64_t size) { stale_eof_ = std::min(stale_eof_.value_or(size), size); }
  /// An append has found i_size right.
  void forget_stale_eof() { stale_eof_.reset(); }
  /// Waits for the appends that may have used an outdated i_size, so that later offsets count as chosen.
  Task<void> outwait_stale_appends();

  /// Excludes every other change of i_size by the server. A reply that sets i_size is given under it.
  Task<Mutex::Guard> lock() { return mutex_.lock(); }
  /// Under lock(), with the pin that needs_inode_lock() asks for.
  Task<void> raise(std::uint64_t size, const InodeLock::Pin& pin);

  /// Makes the kernel take the file's mode and owner, which it does not from a reply that it discards. It also returns
  /// only when i_nlink has reached `least_nlink`, or the count that it was told if that is lower.
  Task<void> refresh_attributes(std::uint32_t least_nlink = 0);
  /// The attributes for the GETATTR that KernelControl::refresh() causes.
  Task<Result<Attributes>> attributes_for_refresh(const LinkCounts& links);

 private:
  struct Hint {
    NodeSet sender = 0;
    std::uint64_t size = 0;
    std::uint32_t trust = 0;
  };
  /// A call of lower() in flight.
  struct Refresh {
    Refresh(Executor& executor, std::uint64_t to) : size(to), returned(executor) {}
    std::uint64_t size;
    Event returned;
    bool is_decided = false;     ///< the kernel has applied or discarded its reply
    bool hides_data = false;     ///< it may zero bytes of the file, so i_size must not rise before it has returned
    bool is_deadlocked = false;  ///< the READ of its last page was not admitted
  };
  Task<Result<>> settle(Goal goal, Hint hint, InodeLock::Pin pin);
  Task<Result<std::uint64_t>> target_size(Hint hint);
  KernelSize::Plan plan(std::uint64_t size, Goal goal) const;
  Task<void> read_back();
  Task<std::optional<std::uint64_t>> truncated_during_refreshes();
  Task<void> store_unpinned(std::uint64_t size);
  Task<bool> lower(std::uint64_t size);
  Task<void> poll_until(std::uint64_t size, Event& returned);
  Task<void> store(std::uint64_t size, std::shared_ptr<Event> returned);
  Task<void> refresh(Result<>& outcome, Event& returned);
  Task<void> settle_and_signal();
  Task<void> settle_and_set(std::shared_ptr<Event> settled);

  CachedFile& file_;
  Mutex mutex_;
  Mutex showing_;  ///< for speed only: concurrent reads share one notice
  Signal changed_;
  bool growth_deferred_ = false;
  bool settling_ = false;
  bool settle_again_ = false;
  bool missed_notices_ = false;
  NodeSet trusted_sender_ = 0;  ///< its notices of growth are the only changes since the size was last read
  std::uint32_t trust_ = 0;     ///< counts the changes of trusted_sender_
  std::uint32_t distrusts_ = 0;
  std::uint64_t shown_ = 0;     ///< i_size has reached this on every node that has the file open
  std::uint32_t shown_at_ = 0;  ///< the file was no larger than shown_ at this count of inode glock demotions
  std::uint64_t size_before_lowering_ = 0;
  std::optional<std::uint64_t> last_size_;
  std::optional<std::uint64_t> stale_eof_;  ///< the least outdated i_size that an append in flight may have used
  bool resized_elsewhere_ = false;
  bool overtaking_ = false;
  std::list<Refresh> refreshes_;               ///< the last one has the size for their GETATTRs
  std::optional<std::uint64_t> truncated_to_;  ///< by the notice that is being followed
  Permissions refreshed_permissions_;
  std::uint32_t refreshed_nlink_ = 0;
};

}  // namespace corral
