#include "fs/core/data/read_windows.h"

#include <algorithm>
#include <utility>

#include "base/memory/memory_reserve.h"

namespace corral {

namespace {
constexpr std::uint64_t kLargestWindow = std::uint64_t{1} << 20;
constexpr std::uint64_t kWindowGrowth = 8;
constexpr std::uint64_t kWindowCacheShare = 16;
constexpr std::uint64_t kMostWindows = 64;
/// A multiple of every block size.
constexpr std::uint64_t kWindowUnit = 4096;
}  // namespace

void ReadWindows::Window::invalidate() {
  begin = end = 0;
  if (read_bytes != 0) read_bytes_before = std::exchange(read_bytes, 0);
}

/// An error leaves the window empty. It may lie in bytes that the reader never asks for.
Task<void> ReadWindows::Window::fill(FileData& data, const LockedInode& file, std::size_t wanted) {
  const std::uint64_t ahead = std::min(kWindowGrowth * std::max(read_bytes, read_bytes_before), kLargestWindow);
  if (ahead < 2 * wanted || next < unreadable_until) co_return;
  begin = end = next - next % kWindowUnit;
  const std::uint64_t bytes =
      (std::min(ahead, file.size_bytes() - begin) + kWindowUnit - 1) / kWindowUnit * kWindowUnit;
  if (buffer.size() < bytes) buffer = AlignedBuffer(bytes, false);
  const Result<std::size_t> length = co_await data.read(file, begin, buffer.span().first(bytes));
  end += length.value_or(0);
  if (!length) unreadable_until = begin + bytes;
}

Task<Result<std::size_t>> ReadWindows::read(FileData& data, const LockedInode& inode, std::uint64_t offset,
                                            std::span<std::byte> out, std::uint64_t cache_bytes) {
  CHECK_INVARIANT(inode.mode() != GlockMode::deferred);
  if (offset >= inode.size_bytes() || inode.is_stuffed()) co_return co_await data.read(inode, offset, out);
  const std::size_t wanted = std::min<std::uint64_t>(out.size(), inode.size_bytes() - offset);
  const bool has_more = offset + wanted < inode.size_bytes();
  // The window leaves the list meanwhile, so that no other reader can drop its buffer.
  std::list<Window> own;
  const auto found = std::ranges::find_if(windows_, [&](const Window& window) {
    // A reader of columns skips some bytes.
    return window.inode == inode.address() && window.next <= offset && offset <= std::max(window.next, window.end);
  });
  const bool is_sequential = found != windows_.end();
  if (is_sequential)
    own.splice(own.end(), windows_, found);
  else
    own.push_back({.inode = inode.address(), .next = offset});
  Window& window = own.front();
  window.next = offset;
  Glock& glock = inode.inode().glock();
  if (std::exchange(window.version, glock.data_version()) != glock.data_version()) window.invalidate();
  if (offset + wanted > window.end && has_more) co_await window.fill(data, inode, wanted);
  if (offset + wanted <= window.end) {
    CHECK_INVARIANT(window.begin <= offset);
    std::ranges::copy(window.buffer.span().subspan(offset - window.begin, wanted), out.begin());
  } else {
    CO_TRY_VOID(co_await data.read(inode, offset, out));
  }
  window.next += wanted;
  window.read_bytes += wanted;
  if (is_sequential && has_more) glock.note_streaming();
  if (inode.inode().opens != 0) windows_.splice(windows_.begin(), own);
  const std::uint64_t most = cache_limit(cache_bytes) / kWindowCacheShare / kLargestWindow;
  while (windows_.size() > std::clamp<std::uint64_t>(most, 1, kMostWindows))
    windows_.pop_back();
  co_return wanted;
}

void ReadWindows::writing(LockedInode& inode, std::uint64_t offset, std::size_t bytes) {
  inode.keep_data_version();
  for (Window& window : windows_)
    if (window.inode == inode.address() && offset < window.end && window.next < offset + bytes) window.invalidate();
}

void ReadWindows::drop(BlockNo inode) {
  windows_.remove_if([inode](const Window& window) { return window.inode == inode; });
}

}  // namespace corral
