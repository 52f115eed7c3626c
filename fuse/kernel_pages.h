/// The kernel's pages of files, and how they are dropped.
///
/// Pages are dropped by INVAL_INODE with a range, on a helper thread, because it waits for READs, and sends WRITEs of
/// its own, and they may wait for the very glock. READs that wait already are left out: their pages are locked and
/// empty, and what they will be filled with is read under the next grant. If the notification does not return, what
/// waits for the glock is answered under it, and then the pages are dropped once more. Pages that a WRITE under a
/// lesser mode than exclusive may have locked are no concern: there are no valid ones then (FileOperations::open).
/// Pages that a WRITE keeps locked while it waits for the end of a freeze are not waited for: they are dropped when it
/// is answered. What a page has missed of a WRITE that was under way when it was filled: see WritesUnderWay.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <vector>

#include "base/helper_threads.h"
#include "fuse/kernel_side.h"
#include "fuse/refilled_pages.h"
#include "fuse/writes_under_way.h"

namespace corral {

class KernelPages {
 public:
  using Range = RefilledPages::Range;

  explicit KernelPages(KernelSide& side);

  /// A READ that fills pages, from its arrival to its answer.
  class Reading {
   public:
    Reading(KernelPages& pages, BlockNo inode, std::uint64_t offset, std::uint64_t length);
    Reading(const Reading&) = delete;
    Reading& operator=(const Reading&) = delete;
    ~Reading();

   private:
    friend class KernelPages;
    KernelPages& pages_;
    std::multimap<BlockNo, Range>::iterator place_;
  };

  WritesUnderWay& writes() { return writes_; }
  RefilledPages& refilled() { return refilled_; }
  /// Takes what the kernel has sent until now.
  std::function<void()> receive_requests;

  /// Pages of the file may be valid now.
  void told_data(BlockNo inode);
  /// Counts told_data() of all files.
  std::uint64_t fillings() const { return fillings_; }
  bool may_know_data(BlockNo inode) const;
  /// The file is open for writing here: the kernel may have stored to its pages.
  bool may_have_changed_data(BlockNo inode) const;
  /// Pages of the file are dropped, up to `end` if it is not 0. For after a change that did not go through them.
  Task<void> drop_data(BlockNo inode, std::uint64_t end = 0);
  /// The same where no request gets contents of the file any more: none are left, nor come later.
  Task<void> drop_data_for_good(BlockNo inode);
  /// Of a node that loses its locks.
  Task<void> drop_data_at_once(BlockNo inode) { return drop_pages(dropping_threads_, inode); }
  /// Before the answer to a WRITE that was carried out: drops its suspects.
  Task<void> drop_suspects(const WritesUnderWay::Write& write, const KernelView* view);
  /// The kernel will drop the pages by itself, as it opens the file. `others_write`: through other open files.
  void note_drop_at_open(BlockNo inode, bool others_write);
  /// A WRITE or SETATTR of a process is answered, so no write(2) has bytes in a page that was dropped until now.
  void note_writer_answered(BlockNo inode);
  /// True while a READ that fills pages is under way.
  bool is_being_read(BlockNo inode) const { return readings_.contains(inode); }
  /// Pages of the file are being dropped: until they are the kernel must not be told of a size beyond them.
  bool is_dropping(BlockNo inode) const { return dropping_.contains(inode); }
  bool is_dropping_any() const { return !dropping_.empty(); }
  Task<void> data_dropped(BlockNo inode);
  /// Has the kernel let go of the inode if no process uses it.
  void prune(BlockNo inode);

  // While the file's glock comes down.
  Task<void> forget_data_or_leave_it(InodeRef inode);
  Task<void> let_copies_arrive(Glock& glock, BlockNo inode);

 private:
  struct Drop;
  std::vector<Range> ranges_to_forget(BlockNo inode, Range within) const;
  Task<void> forget_data(InodeRef inode, std::uint64_t end = 0);
  Task<void> drop_pages(HelperThreads& threads, BlockNo inode, std::uint64_t end = 0);
  Task<void> drop_range(HelperThreads& threads, BlockNo inode, Range range, std::shared_ptr<Drop> drop);
  Task<void> drop_pages_and_tell(BlockNo inode, std::shared_ptr<Event> dropped);
  Task<void> prune_later(std::uint64_t node);

  KernelSide& side_;
  std::multimap<BlockNo, Range> readings_;
  WritesUnderWay writes_;
  RefilledPages refilled_;
  std::multiset<BlockNo> dropping_;  ///< files whose pages are being dropped: until then they may be valid
  std::uint64_t fillings_ = 0;
  Signal data_dropped_;
  Signal reading_ended_;
  HelperThreads threads_;
  /// For a node that loses its locks: these notifications wait for WRITEs that may have to wait for a glock to come
  /// down.
  HelperThreads dropping_threads_;
  /// For what a WRITE drops before its answer, up to the page that it keeps locked. All other threads may be waiting
  /// for that page.
  HelperThreads writers_threads_;
};

}  // namespace corral
