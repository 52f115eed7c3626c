#include "fs/mount/lifecycle/predecessor.h"

#include <poll.h>

namespace corral {

namespace {
constexpr Duration kExitPoll = std::chrono::milliseconds(5);
/// For speed only. The other nodes recover a crashed one at once if they find its port closed, and else after the
/// failure timeout. They try every 200 ms.
constexpr Duration kPortStaysClosed = std::chrono::milliseconds(500);
}  // namespace

Task<void> Predecessor::outlast_process() {
  mount_.front->dispatcher().waiting_requests().set_predecessor_exiting(true);
  for (const FileDescriptor& pidfd : pidfds_)
    for (pollfd exited{pidfd.get(), POLLIN, 0}; poll(&exited, 1, 0) == 0 && !mount_.state.is_ending();)
      co_await mount_.loop.executor().sleep_for(kExitPoll);
  mount_.front->dispatcher().waiting_requests().set_predecessor_exiting(false);
  exited_ = mount_.loop.executor().now();
  mount_.console.open_metrics_endpoint();
}

Task<void> Predecessor::keep_port_closed() {
  return mount_.pause(exited_ + kPortStaysClosed - mount_.loop.executor().now());
}

}  // namespace corral
