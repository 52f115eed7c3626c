#include "base/disk/io/ring_threads.h"

#include <cstring>

#include <poll.h>
#include <sys/eventfd.h>

#include "base/disk/io/native_ring.h"
#include "base/file_descriptor.h"

namespace corral {

namespace {
/// The total over all lanes. Each ring can hold all of them, plus its wake-up request.
constexpr unsigned kDepth = 511;
constexpr std::uint32_t kBellSlot = kDepth;
/// The batch size per woken thread.
constexpr std::size_t kMostAtOnce = 8;
}  // namespace

struct RingThreads::Lane {
  void ring_bell() const { CHECK_INVARIANT(eventfd_write(bell.get(), 1) == 0); }
  /// Drains the eventfd and queues a poll on it, so that the next wake-up produces a completion.
  void listen() {
    eventfd_t rung = 0;
    static_cast<void>(eventfd_read(bell.get(), &rung));
    io_uring_sqe* entry = io_uring_get_sqe(&native.ring);
    CHECK_INVARIANT(entry != nullptr);
    io_uring_prep_poll_add(entry, bell.get(), POLLIN);
    io_uring_sqe_set_data64(entry, kBellSlot);
  }

  NativeRing native;
  FileDescriptor bell{eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
  std::mutex mutex;  ///< guards the members below
  std::vector<std::uint32_t> waiting;
  bool closing = false;
};

Result<std::unique_ptr<RingThreads>> RingThreads::open(EventLoop& loop, unsigned threads) {
  std::vector<std::unique_ptr<Lane>> lanes;
  while (lanes.size() < threads) {
    Lane& lane = *lanes.emplace_back(std::make_unique<Lane>());
    const int error = lane.bell ? -lane.native.create(kDepth + 1, false) : errno;
    if (error != 0) return fail(error, "io_uring is refused: {}", std::strerror(error));
  }
  return std::unique_ptr<RingThreads>(new RingThreads(loop, std::move(lanes)));
}

RingThreads::RingThreads(EventLoop& loop, std::vector<std::unique_ptr<Lane>> lanes)
    : ThreadedQueue(loop, kDepth), lanes_(std::move(lanes)), threads_(loop, lanes_.size()) {
  for (const std::unique_ptr<Lane>& lane : lanes_)
    threads_.start([this, own = lane.get()] { serve(*own); });
}

RingThreads::~RingThreads() {
  for (const std::unique_ptr<Lane>& lane : lanes_) {
    const std::lock_guard lock(lane->mutex);
    lane->closing = true;
    lane->ring_bell();
  }
}

void RingThreads::start(std::uint32_t slot) {
  started_.push_back(slot);
  if (started_.size() == kMostAtOnce) hand_out();
}

bool RingThreads::end_turn() {
  if (!started_.empty()) hand_out();
  return ThreadedQueue::end_turn();
}

void RingThreads::hand_out() {
  Lane& lane = *lanes_[next_lane_++ % lanes_.size()];
  bool first = false;
  {
    const std::lock_guard lock(lane.mutex);
    first = lane.waiting.empty();
    lane.waiting.insert(lane.waiting.end(), started_.begin(), started_.end());
  }
  started_.clear();
  if (first) lane.ring_bell();
}

void RingThreads::serve(Lane& lane) {
  std::vector<Completion> completions;
  std::size_t under_way = 0;
  lane.listen();
  for (;;) {
    {
      const std::lock_guard lock(lane.mutex);
      if (lane.closing && under_way == 0) return;
      for (const std::uint32_t slot : lane.waiting)
        lane.native.queue(request_in(slot), slot);
      under_way += lane.waiting.size();
      lane.waiting.clear();
    }
    // If the kernel is short of memory, it leaves requests queued and returns without waiting.
    const int taken = io_uring_submit_and_wait(&lane.native.ring, 1);
    CHECK_INVARIANT(taken >= 0 || taken == -EAGAIN || taken == -EBUSY || taken == -EINTR);
    lane.native.reap([&](std::uint32_t slot, int result) {
      if (slot == kBellSlot) return lane.listen();
      completions.push_back({slot, result});
    });
    under_way -= completions.size();
    if (!completions.empty()) hand_back(completions);
    completions.clear();
  }
}

}  // namespace corral
