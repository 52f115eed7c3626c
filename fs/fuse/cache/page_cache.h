/// The kernel's page cache of one file: the requests in flight that touch it, and how a range of it is emptied.
///
/// NOTIFY_INVAL_INODE waits for the lock of each page. A page is locked while its READ is pending, so the pages of
/// known READs, which are empty, are left out. A READ that arrives later may block the notification. It is then served,
/// and the notification is repeated.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <vector>

#include <boost/intrusive/list.hpp>

#include "base/async/sync.h"
#include "fs/fuse/cache/inode_lock.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

class PageCache {
 public:
  /// Whole pages that a request or an eviction works on. It counts until it is unlinked or destroyed.
  struct Span : boost::intrusive::list_base_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>> {
    ByteRange range;
    std::uint64_t unique = 0;                        ///< of a READ
    std::uint32_t thread = 0;                        ///< of a READ
    std::uint64_t serial = 0;                        ///< the order of arrival
    CancellationToken* awaits_data_glock = nullptr;  ///< of a READ: its cancellation token, meanwhile
    Time awaits_since{};
    bool failed = false;        ///< of a READ: see fail_waiting_fills()
    bool past_eof = false;      ///< of a READ: it waits for i_size to be lowered, and has no byte of the file
    bool open = false;          ///< of a gate: its notification may be waiting for a READ
    bool evicts = false;        ///< of a gate: its eviction is running, and is repeated after a refill
    bool yields = false;        ///< of a gate: its write waits for the data glock, and so perhaps for another eviction
    bool written_back = false;  ///< of a buffered write: a write-back of its pages has arrived
    bool refilled = false;      ///< of a gate or a buffered write: a READ has passed
    bool unknown = false;       ///< of a gate: see evict_unknown()
    bool has_slot = false;      ///< of a gate: its write may hold a background request slot; see wait_for_copies()
  };

  PageCache(CachedFile& file, Executor& executor) : file_(file), changed_(executor) {}

  /// A READ that fills pages, until its reply.
  void add_fill(Span& fill);
  /// A buffered WRITE, until its bytes are in the file. A page that is filled or written back before that lacks them.
  /// Sets `refilled` if that may have happened since the kernel copied the bytes.
  void add_buffered_write(Span& write);
  /// mmap(2) of a direct handle drops all pages, without the inode lock or a request (fuse_file_mmap()).
  void expect_silent_drops() { has_silent_drops_ = true; }
  bool has_silent_drops() const { return has_silent_drops_; }
  /// The same, where any page may have been dropped and filled since the last buffered WRITE.
  void assume_silent_refills() {
    has_silent_drops_ = true;
    filled_ = ByteRange{};
  }
  /// A WRITE of dirty pages, until its reply.
  void add_write_back(Span& write);
  /// Keeps READs from filling the range.
  void add_gate(Span& gate) { add(gates_, gate); }
  /// A direct WRITE that a later part of the same system call must not overtake. Its range is in bytes.
  void add_part(Span& part) { add(parts_, part); }
  bool has_part_ending_at(std::uint64_t offset) const;
  void remove(Span& span);
  /// The gate lets READs pass that block an eviction, or no longer does. A buffered write that yields lets all pass.
  void set_yielding(Span& gate, bool yields);

  /// The thread of the last WRITE. It is the likely holder of the inode lock in a deadlock.
  void note_writer(std::uint32_t thread) { last_writer_ = thread; }
  /// Whether a READ that may have been deadlocked for so long must fail now.
  bool ends_deadlock(const Span& fill, Duration stuck_for);
  /// Whether a READ waits for the data glock.
  bool has_waiting_fills() const;
  /// Fails such READs if they may have been deadlocked for too long. Returns true if there was one.
  bool fail_waiting_fills(Duration stuck_for);

  bool may_fill(const Span& fill) const;
  bool may_write_back(const Span& write) const;
  /// True if an eviction may be blocked by this READ.
  bool blocks_eviction(const Span& fill) const;
  /// Returns when something has changed, or when the request is cancelled.
  auto wait() { return changed_.wait_interruptibly(); }
  /// A READ is being replied to.
  void note_filled(const Span& fill);
  /// The READ has raced with a shrink, and its thread may be about to copy the padding of a short reply.
  void note_padding_reader(std::uint32_t thread) { padding_readers_.insert(thread); }
  bool has_padding_readers() const { return !padding_readers_.empty(); }
  /// Before i_size rises. Returns when those threads have looked at i_size.
  Task<void> outwait_padding_readers();
  /// i_size is about to be lowered.
  void note_shrink();
  /// From Linux 6.19 the kernel fills a page past i_size with zeros, and sends no READ (iomap_block_needs_zeroing()). A
  /// reader that has checked i_size before a shrink leaves such a page behind. Returns where a growth could expose one.
  std::optional<ByteRange> unasked(std::uint64_t from_size, std::uint64_t to_size) const;
  /// Drops the clean pages of such a range. `patient`: it waits for those that are in use.
  Task<void> drop_unasked(ByteRange range, bool patient);
  /// The reply to a truncate is being sent, after which the kernel drops all pages, or none. It waits for those that
  /// the pending READs have locked.
  void expect_drop_of_all(bool drops);
  bool will_be_dropped(const Span& fill) const;
  /// The pages may be up to date from now on.
  void note_cached(ByteRange range);

  bool may_be_cached(ByteRange range) const;
  /// Returns when the gate's range has no page that is up to date, and what was dirty is in the file. Without a pin, a
  /// buffered write to the range must not be in flight: a page that is dropped and refilled under it lacks its bytes.
  Task<void> evict(Span& gate, const InodeLock::Pin& pin);
  Task<void> evict(ByteRange range, const InodeLock::Pin& pin);
  /// Evicts the whole file, even if no page is known to be cached. note_cached() would instead make a demotion from
  /// shared wait for the page of a READ, which may need the data glock exclusively.
  Task<void> evict_unknown(const InodeLock::Pin& pin);
  /// A failed write-back leaves its pages clean and up to date (fuse_writepage_end()), with bytes that no other node
  /// has. This drops them in the background, because the kernel keeps them under write-back until the reply.
  void drop_lost_stores(ByteRange range);
  /// Empties the whole cache behind this gate, under the pin of a truncate. The kernel holds write-back until the
  /// truncate's reply, so this fails if a page may be dirty.
  Task<bool> empty_during_truncate(Span& gate, const InodeLock::Pin& pin);
  /// Under a pin of the inode lock: returns when no WRITE of an application is in flight, or at `limit`. Direct AIO
  /// within i_size runs without that lock (fuse_direct_IO()), and would extend a file that has shrunk meanwhile.
  Task<void> drain_writes(Time limit);
  /// A WRITE has its reply.
  void note_write_done();
  bool is_evicting() const { return evictions_ != 0; }
  /// Returns when what was dirty before `end` is in the file. The pages stay.
  Task<Result<>> write_back(std::uint64_t end);

 private:
  using Spans = boost::intrusive::list<Span, boost::intrusive::constant_time_size<false>>;
  void add(Spans& spans, Span& span);
  bool is_spared(const Span& fill, Duration stuck_for) const;
  std::vector<ByteRange> droppable(ByteRange range, const InodeLock::Pin& pin) const;
  Task<void> look_at_locked_page(const Span& gate, InodeLock::Holder& holder);
  Task<bool> try_locked_page(ByteRange page);
  void note_unapplied(const Span& fill);
  Task<bool> outwait_unapplied(KernelControl::Target own, ByteRange range, Time limit);
  void note_emptied(ByteRange range);
  Task<void> let_readers_leave_eof_page(const Span& gate, const InodeLock::Pin& pin);
  Task<Duration> run_behind(Span& gate, Task<void> step, Duration patience);
  Task<void> invalidate(const Span& gate, std::vector<ByteRange> ranges, bool& is_complete);
  Task<void> invalidate_lost_stores();
  Task<bool> wait_for_copies(bool has_slot);
  struct Dropping {
    ByteRange range;
    Time retries_until{};
    bool passes_replies = false;
    bool passes_copies = false;
    bool has_inode_lock = false;  ///< the caller pins an exclusive holder
  };
  Task<Result<KernelControl::PagesLeft>> drop_once(KernelControl::Target own, ByteRange range);
  Task<bool> drop_unused(Dropping what, Time limit);
  Task<void> run_dropping(Dropping what, std::shared_ptr<Completion<bool>> emptied);

  CachedFile& file_;
  Spans fills_;
  Spans buffered_writes_;
  Spans write_backs_;
  Spans gates_;
  Spans parts_;
  std::uint64_t serial_ = 0;
  std::uint64_t last_before_truncate_ = 0;  ///< a serial
  std::uint32_t evictions_ = 0;
  std::optional<Time> last_deadlock_;
  bool last_victim_was_past_eof_ = false;
  std::uint32_t last_writer_ = 0;
  std::set<std::uint32_t> padding_readers_;
  /// By thread, the offsets of the pages whose READ has a reply that the thread may have yet to apply.
  std::multimap<std::uint32_t, std::uint64_t> unapplied_;
  std::size_t unapplied_after_sweep_ = 0;
  bool has_silent_drops_ = false;
  std::optional<ByteRange> filled_;     ///< since the last buffered WRITE, if pages may be dropped silently
  std::vector<ByteRange> lost_stores_;  ///< until they are invalidated
  bool eof_page_stays_in_use_ = false;
  Signal changed_;
};

}  // namespace corral
