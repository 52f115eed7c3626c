/// Orders requests after the direct WRITEs that the kernel has sent before them.
///
/// An asynchronous write (AIO, io_uring) holds no lock of the kernel while it runs, and an exiting process does not
/// wait for io_uring's (io_uring_files_cancel()). A local filesystem has sent such a write to the disk by then. Here it
/// may wait for a glock or a thaw, and would land after its process has released its file locks and has exited. So:
///
///   - a FLUSH waits for its process's writes to the file;
///   - if that process is exiting, the FLUSH cancels its writes to any file, and waits for those that have begun;
///   - the writes of such a process that max_background has held back in the kernel are refused when they arrive;
///   - a process may close the file before io_uring's worker has sent its write, and then exit without a FLUSH. Such a
///     write is refused if its process is gone when it could begin. So is a write to a handle that got O_DIRECT from
///     fcntl(2), for which the kernel may send no FLUSH at all;
///   - a later change of the file, or an overlapping direct write, waits for the earlier writes. A buffered write waits
///     only for those that have begun, because the others may have to evict a page that it has locked.
#pragma once

#include <cstdint>
#include <map>

#include <boost/intrusive/list.hpp>

#include "base/async/sync.h"
#include "fs/fuse/cache/cache_context.h"
#include "fs/fuse/kernel/channel.h"

namespace corral {

class DirectWrites {
 public:
  explicit DirectWrites(CacheContext& context) : context_(context), ended_(context.executor) {}

  /// One WRITE that carries its lock owner, from its arrival until it has had its last effect.
  class Write : public boost::intrusive::list_base_hook<> {
   public:
    /// The current coroutine serves the request.
    Write(DirectWrites& all, const Request& request);
    ~Write();
    Write(const Write&) = delete;
    Write& operator=(const Write&) = delete;
    /// Returns when the write may begin. Fails with EINTR if its process is gone.
    Task<Result<>> wait_for_turn();
    /// The write has the data glock, and has evicted its pages. Fails with EINTR if its process is gone.
    Result<> begin_to_store();
    void end_storing();

   private:
    friend class DirectWrites;
    bool stores_to(std::uint64_t node, ByteRange range) const {
      return is_storing_ && node_ == node && range_.overlaps(range);
    }

    DirectWrites& all_;
    CancellationToken* token_ = detail::current_token;
    std::uint64_t serial_;
    std::uint64_t node_;
    std::uint32_t thread_;
    std::uint32_t process_ = 0;  ///< if it is in Handle::unwatched
    bool is_storing_ = false;
    std::uint64_t owner_;
    ByteRange range_;
  };

  /// A handle was opened with these flags. Returns true if it can have asynchronous writes, and so needs FLUSH.
  bool opened(std::uint64_t handle, std::uint32_t flags);
  void closed(std::uint64_t handle);

  bool any_to(std::uint64_t node) const;
  /// Returns when the file's writes that have arrived so far have ended. Fails with EINTR if the caller is killed.
  Task<Result<>> outwait(std::uint64_t node);
  /// Orders a buffered WRITE.
  bool any_storing(std::uint64_t node, ByteRange range) const;
  Task<Result<>> outwait_storing(std::uint64_t node, ByteRange range);
  /// Serves a FLUSH, before it releases any file lock. `latest_handle` is the number of the last handle given out.
  Task<void> flush(const Request& request, bool file_is_locked, std::uint64_t latest_handle);
  /// Forgets the exited processes if the kernel holds no request back. This may dispatch further requests.
  void forget_exited();

 private:
  template <class Predicate>
  Task<Result<>> outwait_if(std::uint64_t before_serial, Predicate is_awaited);
  bool is_of_exited_process(const Request& write);
  std::uint32_t unwatched_process_of(const Request& write);

  CacheContext& context_;
  boost::intrusive::list<Write> writes_;  ///< in the order of arrival
  std::uint64_t next_serial_ = 0;
  Signal ended_;
  struct Handle {
    bool was_known_at_open = false;  ///< so each close has sent a FLUSH, and that was recorded
    /// By lock owner, the processes that may exit without a further FLUSH of this handle.
    std::map<std::uint64_t, std::uint32_t> unwatched;
  };
  std::map<std::uint64_t, Handle> handles_;  ///< those that can have asynchronous writes
  /// The lock owners of exited processes whose writes may be held back, each with the number of its last possible
  /// handle.
  std::map<std::uint64_t, std::uint64_t> exited_;
};

}  // namespace corral
