#include "fuse/writes_under_way.h"

#include <algorithm>

namespace corral {

namespace {
/// A thread that has sent a request goes to sleep as soon as it is given the processor again.
constexpr Duration kLongestToSleep = std::chrono::seconds(1);
constexpr Duration kBetweenLooks = std::chrono::microseconds(50);
}  // namespace

WritesUnderWay::Write::Write(WritesUnderWay& all, const What& what, const KernelView* view)
    : all_(all), what_(what), view_(view), place_(all.writes_.emplace(what.inode, this)) {
  if (!what.from_pages) return;
  for (auto earlier = all.writes_.lower_bound(what.inode); earlier != place_; ++earlier)
    if (earlier->second->suspects()) add_missed_bytes(*earlier->second);
}

void WritesUnderWay::Write::add_missed_bytes(Write& earlier) {
  const What& missed = earlier.what_;
  const std::uint64_t begin = std::max(what_.offset, missed.suspects->pages.begin);
  const std::uint64_t end = std::min(what_.offset + what_.data.size(), missed.suspects->pages.end);
  if (begin >= end || earlier.look().value_or(false)) return;
  AlignedBuffer mended(what_.data.size(), false);
  std::ranges::copy(what_.data, mended.data());
  std::ranges::copy(missed.data.subspan(begin - missed.offset, end - begin), mended.data() + (begin - what_.offset));
  mended_ = std::move(mended);
  what_.data = mended_.span();
}

WritesUnderWay::Write::~Write() {
  all_.writes_.erase(place_);
  all_.changed_.notify_all();
}

/// The kernel says nothing of RWF_APPEND, so the system call itself is looked at.
std::optional<bool> WritesUnderWay::Write::look() {
  if (what_.appends || view_ == nullptr) return what_.appends;
  const std::optional<bool> found = view_->appends(what_.thread);
  what_.appends = found.value_or(false);
  return found;
}

Task<bool> WritesUnderWay::Write::appends() {
  const Time latest = all_.executor_.now() + kLongestToSleep;
  while (!look().has_value() && all_.executor_.now() < latest)
    co_await all_.executor_.sleep_for(kBetweenLooks);
  co_return what_.appends;
}

void WritesUnderWay::Write::carried_out(std::size_t bytes) {
  done_ += bytes;
  if (done_ == what_.data.size()) all_.changed_.notify_all();
}

std::size_t WritesUnderWay::add_to(BlockNo inode, std::uint64_t offset, std::span<std::byte> bytes,
                                   std::size_t length) const {
  for (auto [place, end] = writes_.equal_range(inode); place != end; ++place) {
    Write& write = *place->second;
    const std::span<const std::byte> data = write.what_.data;
    // What was stored to pages makes no file longer.
    const std::uint64_t last = offset + (write.what_.from_pages ? length : bytes.size());
    const std::uint64_t begin = std::max(offset, write.what_.offset + write.done_);
    const std::uint64_t until = std::min(last, write.what_.offset + data.size());
    if (begin >= until || write.look().value_or(false)) continue;
    const std::size_t at = begin - offset;
    if (at > length) std::ranges::fill(bytes.subspan(length, at - length), std::byte{0});
    std::ranges::copy(data.subspan(begin - write.what_.offset, until - begin), bytes.subspan(at).begin());
    length = std::max<std::size_t>(length, until - offset);
    write.shown_ = true;
  }
  return length;
}

void WritesUnderWay::note_gone(BlockNo inode, Time begun) {
  for (auto [place, end] = writes_.equal_range(inode); place != end; ++place) {
    auto& suspects = place->second->what_.suspects;
    if (suspects && suspects->filled < begun) suspects.reset();
  }
}

bool WritesUnderWay::any_with_suspects(BlockNo inode) const {
  const auto [begin, end] = writes_.equal_range(inode);
  return std::any_of(begin, end, [](const auto& entry) { return entry.second->suspects().has_value(); });
}

bool WritesUnderWay::any_with_locked_page(BlockNo inode) const {
  const auto [begin, end] = writes_.equal_range(inode);
  return std::any_of(begin, end, [](const auto& entry) { return entry.second->what_.locks_page; });
}

bool WritesUnderWay::any_from_pages(BlockNo inode) const {
  const auto [begin, end] = writes_.equal_range(inode);
  return std::any_of(begin, end, [](const auto& entry) {
    const Write& write = *entry.second;
    return write.what_.from_pages && write.done_ < write.what_.data.size();
  });
}

}  // namespace corral
