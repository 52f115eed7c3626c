#include "fs/fuse/cache/shrinks.h"

#include <vector>

namespace corral {

void Shrinks::noticed(NodeSet sender, const FileNotice& notice, const std::shared_ptr<CachedFile>& open,
                      PeerListener::Acknowledge acknowledge) {
  const Key key{BlockNo(notice.inode), sender};
  if (notice.in_advance) {
    // The notice may be a duplicate.
    const auto [place, is_new] = announced_.try_emplace(key, std::make_shared<Shrink>(context_.executor, open));
    const std::shared_ptr<Shrink> shrink = place->second;
    if (is_new && open) open->spawn(hold(key, shrink));
    if (is_new && !open) context_.spawn(hold(key, shrink));
    return context_.spawn(acknowledge_when_prepared(shrink, std::move(acknowledge)));
  }
  const std::shared_ptr<Shrink> shrink = take(key);
  if (shrink && open && shrink->file == open) return open->spawn(follow(shrink, std::move(acknowledge)));
  if (shrink) shrink->over.set();
  // A file that is not open gets its size at the next OPEN.
  if (!open) return acknowledge(Interest::none);
  open->spawn(follow_unprepared(open, notice.size, std::move(acknowledge)));
}

std::shared_ptr<Shrinks::Shrink> Shrinks::take(Key key) {
  const auto taken = announced_.extract(key);
  changed_.notify_all();
  return taken ? taken.mapped() : nullptr;
}

Task<void> Shrinks::hold(Key key, std::shared_ptr<Shrink> shrink) {
  InodeLock::Pin pin;
  if (shrink->file) {
    co_await shrink->file->size().outwait_creation();
    pin = co_await shrink->file->lock().pin(InodeLock::Wanted::for_shrink);
  }
  const Time limit = context_.executor.now() + kLongestPin;
  if (shrink->file) {
    // A sender that has waited until the limit prepares again.
    co_await shrink->file->pages().drain_writes(limit);
    co_await shrink->file->size().outwait_overtaking();
  }
  shrink->prepared.set();
  co_await shrink->over.wait_until(limit);
  if (const auto found = announced_.find(key); found != announced_.end() && found->second == shrink) take(key);
}

Task<void> Shrinks::acknowledge_when_prepared(std::shared_ptr<Shrink> shrink, PeerListener::Acknowledge acknowledge) {
  co_await shrink->prepared.wait();
  acknowledge(Interest::all);
}

/// The sender can give up the data glock, so the READs that the lowering waits for are served.
Task<void> Shrinks::follow(std::shared_ptr<Shrink> shrink, PeerListener::Acknowledge acknowledge) {
  SizeSync& size = shrink->file->size();
  size.distrust_notices();
  // It fails only if this node's handles of the file have become useless.
  static_cast<void>(co_await size.settle(SizeSync::Goal::exact));
  shrink->over.set();
  if (acknowledge) acknowledge(Interest::all);
}

Task<void> Shrinks::follow_unprepared(std::shared_ptr<CachedFile> file, std::uint64_t size,
                                      PeerListener::Acknowledge acknowledge) {
  co_await file->size().follow_truncate(size);
  acknowledge(Interest::all);
}

void Shrinks::senders_left(NodeSet gone) {
  std::vector<Key> keys;
  for (const auto& [key, shrink] : announced_)
    if ((key.second & gone) != 0) keys.push_back(key);
  for (const Key& key : keys) {
    const std::shared_ptr<Shrink> shrink = take(key);
    if (shrink->file)
      shrink->file->spawn(follow(shrink, nullptr));
    else
      shrink->over.set();
  }
}

void Shrinks::abandon() {
  for (const auto& [key, shrink] : std::exchange(announced_, {}))
    shrink->over.set();
  changed_.notify_all();
}

bool Shrinks::delays_open(BlockNo inode) const {
  for (auto next = announced_.lower_bound({inode, 0}); next != announced_.end() && next->first.first == inode; ++next)
    if (!next->second->file) return true;
  return false;
}

Task<Result<>> Shrinks::outwait(BlockNo inode) {
  const WaitScope waiting(WaitKind::locks);
  while (delays_open(inode)) {
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await changed_.wait_interruptibly();
  }
  co_return Result<>{};
}

}  // namespace corral
