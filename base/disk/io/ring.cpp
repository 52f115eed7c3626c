#include "base/disk/io/ring.h"

#include <cstring>
#include <utility>

#include "base/disk/io/native_ring.h"

namespace corral {

namespace {
/// The batch size of a submission. In one large batch, all requests would wait for the last to be prepared, then
/// complete together and leave a busy device idle. Without batching, each request costs a system call.
constexpr std::uint64_t kMostPerSubmission = 8;
}  // namespace

Result<std::unique_ptr<Ring>> Ring::open(EventLoop& loop, unsigned depth) {
  auto native = std::make_unique<NativeRing>();
  if (const int error = native->create(depth, true); error < 0)
    return fail(-error, "io_uring is refused: {}", std::strerror(-error));
  std::unique_ptr<Ring> ring(new Ring(loop, std::move(native), depth));
  // The ring's descriptor is readable while completions are pending. Unlike an eventfd, it needs no read, and does not
  // signal completions that were already reaped.
  TRY(ring->watch_, loop.watch_readable(ring->native_->ring.ring_fd, [self = ring.get()] {
    self->reap();
    return EventLoop::Drained::all;
  }));
  return ring;
}

Ring::Ring(EventLoop& loop, std::unique_ptr<NativeRing> native, unsigned depth)
    : IoQueue(loop, depth), native_(std::move(native)) {}

Ring::~Ring() {
  watch_.reset();
  for (std::uint64_t left = in_flight(); left > 0;) {
    io_uring_submit_and_wait(&native_->ring, 1);
    const unsigned ended = io_uring_cq_ready(&native_->ring);
    io_uring_cq_advance(&native_->ring, ended);
    left -= ended;
  }
}

void Ring::start(std::uint32_t slot) {
  // The submission queue has an entry for every slot.
  native_->queue(request_in(slot), slot);
  if (++unsubmitted_ >= kMostPerSubmission) submit();
}

bool Ring::end_turn() {
  if (unsubmitted_ > 0) submit();
  reap();
  return unsubmitted_ > 0;
}

void Ring::submit() {
  int taken = io_uring_submit(&native_->ring);
  ++submissions_;
  // Under memory pressure the kernel accepts fewer entries, or none. The rest stay queued for the next iteration.
  CHECK_INVARIANT(taken >= 0 || taken == -EAGAIN || taken == -EBUSY || taken == -EINTR);
  if (taken > 0) unsubmitted_ -= static_cast<std::uint64_t>(taken);
}

void Ring::reap() {
  native_->reap([this](std::uint32_t slot, int result) { complete(slot, result); });
}

}  // namespace corral
