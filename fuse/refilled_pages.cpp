#include "fuse/refilled_pages.h"

#include <algorithm>

#include "fuse/kernel_side.h"

namespace corral {

namespace {
/// A thread that is ready to run gets a processor within this time.
constexpr Duration kLongestDelay = KernelSide::kLongestTakingIn;
}  // namespace

void RefilledPages::note_drop(BlockNo inode, Time now) {
  files_[inode].dropped = now;
}

void RefilledPages::note_gone(BlockNo inode, Time begun) {
  if (const auto file = files_.find(inode); file != files_.end())
    std::erase_if(file->second.fills, [begun](const Fill& fill) { return fill.at < begun; });
}

void RefilledPages::note_fill(BlockNo inode, Range pages, Time now) {
  const auto file = files_.find(inode);
  if (file == files_.end()) return;
  if (now < file->second.dropped + kLongestDelay)
    file->second.fills.push_back({pages, now});
  else if (file->second.fills.empty() || now > file->second.fills.back().at + kLongestDelay)
    files_.erase(file);
}

std::optional<RefilledPages::Suspects> RefilledPages::suspects(BlockNo inode, Range written, Time now) const {
  const auto file = files_.find(inode);
  if (file == files_.end() || now > file->second.dropped + 2 * kLongestDelay) return std::nullopt;
  std::optional<Suspects> found;
  for (const Fill& fill : file->second.fills) {
    const std::uint64_t end = std::min(written.end, fill.pages.end);
    const std::uint64_t begin = std::max(written.begin, fill.pages.begin);
    if (begin >= end) continue;
    const Range before = found ? found->pages : Range{begin, end};
    found = {.pages = {std::min(before.begin, begin), std::max(before.end, end)}, .filled = fill.at};
  }
  return found;
}

}  // namespace corral
