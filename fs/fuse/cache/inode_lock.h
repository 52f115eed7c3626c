/// The kernel's inode lock (i_rwsem) of one file, as the server can use it.
///
/// The kernel holds that lock from before it sends a WRITE, SETATTR, FALLOCATE, COPY_FILE_RANGE or LINK until it has
/// applied the reply. While the server withholds such a reply, no other write(2) is between copying its bytes into the
/// page cache and sending them, and every earlier reply of these kinds has been applied. A Pin withholds the reply. If
/// no application's request is pending, the server causes a SETATTR itself: the barrier.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "base/async/sync.h"
#include "fs/fuse/cache/own_descriptors.h"

namespace corral {

class InodeLock {
 public:
  enum class Kind {
    write,
    change,  ///< FALLOCATE, COPY_FILE_RANGE
    truncate,
    attributes,  ///< LINK, and SETATTR without a size
    passive,     ///< its reply has no effect on i_size: the barrier, LSEEK
  };
  /// A pending request that holds the lock.
  struct Holder {
    std::uint64_t unique = 0;
    Kind kind = Kind::attributes;
    /// The page that a buffered write keeps locked until its reply, unless it was up to date (fuse_fill_write_pages()).
    std::optional<std::uint64_t> locked_page;
    std::optional<std::uint64_t> offset{};  ///< of a buffered write
    bool shrinks = false;                   ///< a truncate whose reply may lower i_size
    bool yields = false;          ///< a truncate that has no pages and lets none be filled, so it delays no demotion
    bool shares = false;          ///< a parallel direct write, which holds the lock shared (fuse_dio_lock())
    bool locks_eof_page = false;  ///< `locked_page` may be locked although it is up to date; see CacheContext
    std::uint32_t pins = 0;

    bool is_direct_write() const { return kind == Kind::write && !offset; }
  };

  class Pin {
   public:
    Pin() = default;
    Pin(InodeLock& lock, std::shared_ptr<Holder> holder, OwnDescriptors::Hold opened = nullptr)
        : lock_(&lock), holder_(std::move(holder)), opened_(std::move(opened)) {
      ++holder_->pins;
    }
    Pin(Pin&& other) noexcept = default;
    Pin& operator=(Pin&& other) noexcept {
      std::swap(lock_, other.lock_);
      std::swap(holder_, other.holder_);
      std::swap(opened_, other.opened_);
      return *this;
    }
    ~Pin() {
      if (holder_ && --holder_->pins == 0) lock_->changed_.notify_all();
    }
    /// Null if the kernel's inode cannot have a holder: it is gone, or read-only.
    Holder* holder() const { return holder_.get(); }

   private:
    InodeLock* lock_ = nullptr;
    std::shared_ptr<Holder> holder_;
    OwnDescriptors::Hold opened_;
  };

  InodeLock(CachedFile& file, Executor& executor) : file_(file), changed_(executor) {}

  /// A request has arrived that holds the lock.
  std::shared_ptr<Holder> enter(Holder holder);
  /// The request may be replied to when this returns, after leave().
  Task<void> wait_until_unpinned(const Holder& holder);
  void leave(const Holder& holder);
  /// Sets Holder::yields.
  void let_yield(Holder& holder);
  const Holder* holder() const { return holder_.get(); }
  std::uint32_t holders_seen() const { return holders_seen_; }
  /// The application's thread that has sent the latest holder, or 0.
  std::uint32_t last_thread() const { return last_thread_; }

  enum class Wanted {
    any_holder,
    /// A passive holder, or a truncate, whose reply sets i_size anyway. The other replies can raise i_size again.
    for_lowering,
    /// for_lowering, and another node can get the data glock under the pin.
    for_shrink,
    /// Not a truncate whose reply the eviction could wait for: through write-back, or through a READ past the new EOF.
    for_eviction,
    /// for_eviction, and no write(2) is half done.
    between_writes,
    /// For an eviction outside a demotion, which may wait for a READ that needs the data glock. No truncate, and no
    /// request that keeps that glock while it is pinned.
    without_data_glock,
  };
  bool suits(const Holder& holder, Wanted wanted) const;
  /// Pages may be dirty, and the kernel holds all write-back until this truncate's reply (fuse_set_nowrite()).
  bool holds_write_back(const Holder& holder) const;
  /// The kernel splits a buffered write after each page that it has to keep locked, and where the source buffer faults.
  /// No WRITE says that more follow. This records the offset at which the system call of the present holder may
  /// continue.
  void set_continuation(std::optional<std::uint64_t> offset);
  std::optional<std::uint64_t> continuation() const { return continuation_; }
  bool may_be_within_write() const { return continuation_.has_value(); }
  /// Waits for as long as the present holder stalls.
  Task<Pin> pin(Wanted wanted);
  bool is_awaited() const { return waiting_ != 0; }
  /// The barrier's SETATTR has arrived. Returns when it may be replied to.
  Task<void> hold_barrier(std::uint64_t unique);
  /// The context was cut off.
  void wake() { changed_.notify_all(); }

 private:
  Task<void> cause_barrier();

  CachedFile& file_;
  std::shared_ptr<Holder> holder_;
  /// The other pending holders, if `holder_` shares the lock. No barrier can pass them, so each must stay available.
  std::vector<std::shared_ptr<Holder>> sharers_;
  std::optional<std::uint64_t> continuation_;
  std::uint32_t holders_seen_ = 0;
  std::uint32_t last_thread_ = 0;
  std::uint32_t waiting_ = 0;
  bool barrier_in_flight_ = false;
  std::uint32_t impossible_ = 0;  ///< counts the barriers that showed that no holder can exist
  Signal changed_;
};

}  // namespace corral
