/// Reads, writes and syncs of open files without blocking the loop's thread: the seam between a device and the ways to
/// have the kernel do that (ring.h, ring_threads.h, io_threads.h).
///
/// Memory named by a request stays valid until the request has completed, even where the waiting frame is destroyed;
/// the list of vectors itself may go as soon as the coroutine is suspended. Destroying the queue waits (blocking) until
/// the kernel touches no such memory any more; no coroutine may wait on it then.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include <sys/uio.h>

#include "base/event_loop.h"
#include "base/sync.h"
#include "base/task.h"
#include "disk/sequel.h"

namespace corral {

/// What the kernel is to do.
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
  std::span<const iovec> vectors{};  ///< at most IOV_MAX
  std::uint64_t length_bytes = 0;    ///< of allocate
  int mode = 0;                      ///< of allocate
  Sequel* sequel = nullptr;          ///< prepared; of a transfer with one vector
};

/// Everything is for the loop's thread, unless it says otherwise.
class IoQueue : protected EventLoop::TurnHook {
 public:
  ~IoQueue() override;
  IoQueue(const IoQueue&) = delete;
  IoQueue& operator=(const IoQueue&) = delete;

  /// The bytes moved, or a negative errno, as the system call would give it.
  Task<int> perform(IoRequest request);
  /// Returns when nothing is in flight any more.
  Task<void> drain();

  std::uint64_t in_flight() const { return in_flight_; }
  /// How many there have been.
  std::uint64_t requests() const { return requests_; }
  /// Requests complete on other threads, which run their sequels.
  virtual bool runs_sequels() const { return false; }
  /// See StorageDevice::remark().
  virtual std::string remark() const { return {}; }

 protected:
  /// At most `depth` requests are in flight at a time, the rest wait in order.
  IoQueue(EventLoop& loop, unsigned depth);

  /// Takes the request in the slot on its way; complete() follows, later. Does not block.
  virtual void start(std::uint32_t slot) = 0;
  void complete(std::uint32_t slot, int result);
  /// Stays as it is from start() to complete(). Safe from any thread that start() has told of the slot.
  const IoRequest& request_in(std::uint32_t slot) const { return slots_[slot].request; }

 private:
  struct Operation;
  struct Slot {
    Operation* operation = nullptr;  ///< null where the waiting frame was destroyed
    IoRequest request;
    std::vector<iovec> vectors;  ///< those of the request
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
