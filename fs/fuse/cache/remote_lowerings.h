/// The other nodes' lowerings of i_size that outlast an unprepared truncate of this node.
///
/// Such a lowering waits for the READ of the page that was cut, and will zero the rest of that page. The READ needs the
/// data glock. A node that dirtied a page now could keep the glock through a second truncate, and then write past the
/// cut. No reply to the READ would be right after that. So this node neither fills a page nor writes until the
/// lowerings have ended. CachedFile::before_demotion() is the other side: a node keeps the glock during its lowering.
#pragma once

#include <cstdint>
#include <optional>

#include "fs/core/locks/peers.h"
#include "fs/fuse/cache/page_cache.h"

namespace corral {

class RemoteLowerings {
 public:
  explicit RemoteLowerings(CachedFile& file) : file_(file) {}

  /// These nodes have acknowledged an unprepared truncate.
  void expect(NodeSet nodes);
  bool are_expected() const { return unconfirmed_ != 0; }
  /// Whether a READ must wait. `fill` is null for a request that changes the file.
  bool delay(const PageCache::Span* fill) const;
  /// Returns when delay() is false, or the request is cancelled. The caller holds no glock.
  Task<void> outwait(const PageCache::Span* fill);

 private:
  Task<void> confirm(NodeSet nodes);
  bool is_demotion_due() const;

  CachedFile& file_;
  std::uint32_t unconfirmed_ = 0;
  /// InodeLock::holders_seen() when a demotion was last found blocked. Nothing waits until the next holder.
  std::optional<std::uint32_t> blocked_at_;
};

}  // namespace corral
