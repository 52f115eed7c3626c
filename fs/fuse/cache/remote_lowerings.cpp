#include "fs/fuse/cache/remote_lowerings.h"

#include <algorithm>

#include "fs/fuse/cache/cached_file.h"

namespace corral {

void RemoteLowerings::expect(NodeSet nodes) {
  CHECK_INVARIANT(nodes != 0);
  blocked_at_.reset();
  ++unconfirmed_;
  file_.spawn(confirm(nodes));
}

Task<void> RemoteLowerings::confirm(NodeSet nodes) {
  const FileNotice notice{.kind = FileNotice::Kind::lowered, .inode = file_.inode().value};
  co_await file_.context().peers()->notify(nodes, notice);
  --unconfirmed_;
}

bool RemoteLowerings::is_demotion_due() const {
  const GlockRef glock = file_.data_glock();
  return glock->node_mode() == GlockMode::exclusive && glock->wanted_elsewhere();
}

bool RemoteLowerings::delay(const PageCache::Span* fill) const {
  if (!are_expected() || file_.context().cut_off || blocked_at_ == file_.lock().holders_seen()) return false;
  // The demotion may need this request. Its eviction, or the kernel, drops the page again.
  const PageCache& pages = file_.pages();
  if (fill != nullptr ? pages.blocks_eviction(*fill) || pages.will_be_dropped(*fill) : pages.is_evicting())
    return false;
  if (file_.size().is_cutting_page()) return false;
  return file_.data_glock()->node_mode() == GlockMode::exclusive;
}

Task<void> RemoteLowerings::outwait(const PageCache::Span* fill) {
  // The demotion needs the inode lock, whose holder may wait for this READ's page. No request shows that.
  constexpr Duration kLongestDemotion = std::chrono::milliseconds(500);
  constexpr Duration kLongestPause = std::chrono::milliseconds(20);
  Executor& executor = file_.context().executor;
  Time due_since = executor.now();
  for (Duration pause = std::chrono::microseconds(200); delay(fill) && !CancellationToken::is_cancelled();
       pause = std::min(pause + pause / 4, kLongestPause)) {
    co_await executor.sleep_for(pause);
    if (!is_demotion_due()) due_since = executor.now();
    if (executor.now() - due_since > kLongestDemotion) blocked_at_ = file_.lock().holders_seen();
  }
}

}  // namespace corral
