/// Asynchronous reads, writes and syncs for the event loop. This is the interface between a device and the I/O backends
/// (ring.h, ring_threads.h, io_threads.h).
///
/// A request's buffers must stay valid until it completes, even if the waiting coroutine is destroyed. The iovec array
/// itself may be freed once the coroutine has suspended. The destructor blocks until the kernel no longer uses any
/// buffer, and no coroutine may be waiting then.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include <sys/uio.h>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/disk/completion_hook.h"

namespace corral {

/// One I/O operation.
struct IoRequest {
  enum class Kind {
    read,
    write,
    write_through,  ///< RWF_DSYNC
    sync,           ///< fdatasync
    allocate,       ///< fallocate
  };
  Kind kind = Kind::read;
  int descriptor = -1;
  std::uint64_t offset_bytes = 0;
  std::span<const iovec> vectors{};           ///< at most IOV_MAX
  std::uint64_t length_bytes = 0;             ///< for allocate
  int mode = 0;                               ///< for allocate
  CompletionHook* completion_hook = nullptr;  ///< already prepared; only with a single vector
};

/// All methods are for the event loop thread unless noted.
class IoQueue : protected EventLoop::TurnHook {
 public:
  ~IoQueue() override;
  IoQueue(const IoQueue&) = delete;
  IoQueue& operator=(const IoQueue&) = delete;

  /// Returns the bytes transferred or a negative errno, like the system call.
  Task<int> perform(IoRequest request);
  /// Returns when nothing is in flight any more.
  Task<void> drain();

  std::uint64_t in_flight() const { return in_flight_; }
  /// The total number of requests so far.
  std::uint64_t requests() const { return requests_; }
  /// True if requests complete on other threads, which run their completion hooks.
  virtual bool runs_completion_hooks() const { return false; }
  /// See StorageDevice::remark().
  virtual std::string remark() const { return {}; }

 protected:
  /// At most `depth` requests are in flight at a time, the rest wait in order.
  IoQueue(EventLoop& loop, unsigned depth);

  /// Submits the request in the slot without blocking. complete() is called later.
  virtual void start(std::uint32_t slot) = 0;
  void complete(std::uint32_t slot, int result);
  /// The request is immutable from start() to complete(), so any thread that start() handed the slot to may read it.
  const IoRequest& request_in(std::uint32_t slot) const { return slots_[slot].request; }

 private:
  struct Operation;
  struct Slot {
    Operation* operation = nullptr;  ///< null if the waiting coroutine was destroyed
    IoRequest request;
    std::vector<iovec> vectors;  ///< copied from the request
  };

  void take_slot(Operation& operation);
  bool waits_for_disk() const override { return in_flight_ > 0; }

  EventLoop& loop_;
  Semaphore free_;
  Signal drained_;
  std::vector<Slot> slots_;
  std::vector<std::uint32_t> free_slots_;
  std::uint64_t in_flight_ = 0;
  std::uint64_t requests_ = 0;
};

}  // namespace corral
