#include "base/disk/io/io_threads.h"

#include <algorithm>
#include <cstring>

#include <fcntl.h>
#include <sys/uio.h>
#include <unistd.h>

namespace corral {

namespace {
/// The further threads are for heartbeats, the cluster area and flushes.
constexpr std::size_t kMostThreads = IoThreads::kQueueDepth + 8;

ssize_t call_kernel(const IoRequest& request) {
  const int count = static_cast<int>(request.vectors.size());
  const auto offset = static_cast<off_t>(request.offset_bytes);
  switch (request.kind) {
    case IoRequest::Kind::read:
      return preadv(request.descriptor, request.vectors.data(), count, offset);
    case IoRequest::Kind::write:
      return pwritev(request.descriptor, request.vectors.data(), count, offset);
    case IoRequest::Kind::write_through:
      return pwritev2(request.descriptor, request.vectors.data(), count, offset, RWF_DSYNC);
    case IoRequest::Kind::sync:
      return fdatasync(request.descriptor);
    case IoRequest::Kind::allocate:
      return fallocate(request.descriptor, request.mode, offset, static_cast<off_t>(request.length_bytes));
  }
  return 0;
}
}  // namespace

IoThreads::IoThreads(EventLoop& loop, unsigned depth, int refusal)
    : ThreadedQueue(loop, depth), refusal_(refusal), threads_(loop, std::min<std::size_t>(depth, kMostThreads)) {}

std::string IoThreads::remark() const {
  return fmt::format("io_uring is refused: {}; using a thread pool for disk I/O, which is slower",
                     std::strerror(refusal_));
}

void IoThreads::start(std::uint32_t slot) {
  threads_.start([this, slot] { serve(slot); });
}

void IoThreads::serve(std::uint32_t slot) {
  const ssize_t moved = call_kernel(request_in(slot));
  const Completion completion{slot, moved < 0 ? -errno : static_cast<int>(moved)};
  hand_back({&completion, 1});
}

}  // namespace corral
