#include "node/node_lease.h"

#include <utility>

namespace corral {

/// An unmounting node serves no more requests. Its locks stay valid for as long as its lease, even if it has lost a
/// partition.
bool NodeLease::certain() const {
  if (!life_.membership || life_.ended) return false;
  return life_.unmounting ? life_.executor.now() < life_.membership->lease_end() : life_.membership->may_serve();
}

bool NodeLease::was_certain() const {
  if (!life_.membership || life_.ended) return false;
  return life_.unmounting ? life_.executor.recent() < life_.membership->lease_end() : life_.membership->might_serve();
}

Task<bool> NodeLease::wait_until_certain() {
  while (!certain()) {
    if (life_.ended || Errand::is_called_off()) co_return false;
    co_await life_.changed.wait_interruptibly();
  }
  co_return true;
}

Task<void> NodeLease::watch() {
  while (!life_.ended) {
    if (certain()) {
      co_await life_.executor.sleep_until(life_.membership->lease_end());
      continue;
    }
    look_for_doubt();
    if (on_uncertain) on_uncertain();
    if (!co_await wait_until_certain()) co_return;
  }
}

void NodeLease::look_for_doubt() {
  if (!life_.joined || life_.ended || !life_.membership || !on_doubt) return;
  const bool doubt = !certain() || life_.membership->core().may_be_taken_out();
  if (std::exchange(in_doubt_, doubt) != doubt) on_doubt(doubt);
}

}  // namespace corral
