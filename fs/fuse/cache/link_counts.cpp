#include "fs/fuse/cache/link_counts.h"

#include <sys/stat.h>

#include "fs/fuse/cache/cached_file.h"

namespace corral {

namespace {
/// Threads that exit after a removal send no further request. Each request searches this many of them at most.
constexpr std::size_t kMostUnappliedRemovals = 64;
}  // namespace

void LinkCounts::removing(BlockNo directory, std::uint32_t thread) {
  // This thread holds the directory's lock, so the previous holder is done.
  std::erase_if(unapplied_, [directory](const Removal& removal) { return removal.directory == directory; });
  unapplied_.push_back({.directory = directory, .thread = thread, .number = ++removals_});
  if (unapplied_.size() > kMostUnappliedRemovals) prove_in_background();
}

/// vfs_unlink() and vfs_rename() hold the file's inode lock until the reply is applied. So link(2) cannot see the count
/// in between, and no write keeps the kernel from taking it. The refresh takes no lock of the kernel's.
Task<void> LinkCounts::removed(std::shared_ptr<CachedFile> file, std::uint32_t nlink) {
  Linked& linked = linked_[file->inode()];
  linked.told = linked.last_read = std::max(linked.told, nlink + 1);
  if (linked.least > 1) {
    --linked.least;
    co_return;
  }
  const auto entry = correcting_.insert(file->inode());
  co_await file->size().refresh_attributes(2);
  correcting_.erase(entry);
  corrected_.notify_all();
}

void LinkCounts::heard_from(std::uint32_t thread) {
  // All threads outside this process's PID namespace have the ID 0.
  if (thread != 0) std::erase_if(unapplied_, [thread](const Removal& removal) { return removal.thread == thread; });
}

bool LinkCounts::may_tell(const Attributes& attributes, bool is_certain) {
  if (safe_count(attributes) != attributes.nlink) {
    Linked& linked = linked_.at(attributes.inode);
    if (std::exchange(linked.last_read, attributes.nlink) != attributes.nlink) linked.last_removal = removals_;
    if (!unapplied_.empty() && unapplied_.front().number <= linked.last_removal) {
      prove_in_background();
      return false;
    }
  }
  told(attributes, is_certain);
  return true;
}

void LinkCounts::told(const Attributes& attributes, bool is_certain) {
  const std::uint32_t nlink = attributes.nlink;
  if (nlink > 1 && !S_ISDIR(attributes.mode)) {
    Linked& linked = linked_[attributes.inode];
    linked = {.told = nlink, .least = is_certain ? nlink : std::min(linked.least, nlink), .last_read = nlink};
  } else if (!linked_.empty()) {
    forget(attributes.inode);
  }
}

std::uint32_t LinkCounts::safe_count(const Attributes& attributes) const {
  const auto found = linked_.find(attributes.inode);
  return found != linked_.end() && attributes.nlink != 0 ? std::max(found->second.told, attributes.nlink)
                                                         : attributes.nlink;
}

void LinkCounts::prove_in_background() {
  if (!context_.cut_off && !std::exchange(proving_, true)) context_.spawn(prove());
}

Task<void> LinkCounts::prove() {
  for (const std::uint64_t last = removals_; !unapplied_.empty() && unapplied_.front().number <= last;) {
    const Removal oldest = unapplied_.front();
    co_await context_.pass_directory_lock(oldest.directory);
    std::erase_if(unapplied_, [&oldest](const Removal& removal) { return removal.number == oldest.number; });
  }
  proving_ = false;
}

}  // namespace corral
