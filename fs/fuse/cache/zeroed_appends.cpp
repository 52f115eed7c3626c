#include "fs/fuse/cache/zeroed_appends.h"

#include <algorithm>
#include <utility>

#include "fs/fuse/cache/cached_file.h"

namespace corral {

namespace {
/// A tail matters only while a write-back that raced with it has yet to be sent.
constexpr std::size_t kMostTails = 256;
/// The read needs the writer's mmap_lock, whose holder may be waiting for a write-back (fuse_vma_close()). After this
/// time the zeros count as unknown, which errs towards a report.
constexpr Duration kLongestSourceRead = std::chrono::seconds(1);

bool has_only_zeros(std::span<const std::byte> bytes) {
  return std::ranges::all_of(bytes, [](std::byte byte) { return byte == std::byte{0}; });
}

struct SourceRead {
  explicit SourceRead(Executor& executor) : done(executor) {}
  std::vector<std::byte> bytes;
  Event done;
};

Task<void> read_source(KernelControl& control, KernelControl::WritePart part, std::shared_ptr<SourceRead> read) {
  read->bytes = co_await control.read_source(part);
  read->done.set();
}
}  // namespace

Task<ZeroedAppends::Zeros> ZeroedAppends::compare_with_source(KernelControl::WritePart part,
                                                              std::span<const std::byte> arrived) {
  if (!source_read_.expired()) co_return Zeros::unknown;
  CacheContext& context = file_.context();
  const auto read = std::make_shared<SourceRead>(context.executor);
  source_read_ = read;
  context.spawn(read_source(context.control, part, read));
  if (!read->done.is_set()) co_await read->done.wait_until(context.executor.now() + kLongestSourceRead);
  if (read->bytes.size() != arrived.size()) co_return Zeros::unknown;
  co_return std::ranges::equal(read->bytes, arrived) ? Zeros::genuine : Zeros::false_zeros;
}

Task<bool> ZeroedAppends::written(std::uint32_t thread, std::uint64_t offset, std::span<const std::byte> data,
                                  std::uint64_t eof) {
  const CacheContext& context = file_.context();
  const ByteRange pages = context.pages_of(offset, data.size());
  // The kernel has waited for the write-back of these pages before it sent the WRITE (fuse_send_write_pages()).
  std::erase_if(tails_, [pages](const Tail& tail) { return tail.range.overlaps(pages); });
  Tail tail{.range = {std::max(offset, eof), std::min(offset + data.size(), context.pages_of(eof, 0).end)}};
  if (tail.range.begin >= tail.range.end || file_.handles().dirtying == 0) co_return false;
  const std::span<const std::byte> bytes = data.subspan(tail.range.begin - offset, tail.range.end - tail.range.begin);
  tail.is_all_zeros = has_only_zeros(bytes);
  tail.beside_pages = file_.known().cached_end != 0 || !context.tracks_files;
  if (std::ranges::find(bytes, std::byte{0}) != bytes.end()) tail.zeros = Zeros::unknown;
  // That wait may have been for a write-back that began after the kernel had copied the bytes.
  const bool follows_write_back = std::exchange(cropped_at_, 0) == eof;
  if (tail.zeros == Zeros::unknown && (is_mapped_ || (tail.is_all_zeros && tail.beside_pages))) {
    const KernelControl::WritePart part{
        .thread = thread, .request = {offset, offset + data.size()}, .part = tail.range};
    tail.zeros = co_await compare_with_source(part, bytes);
  }
  if (follows_write_back && tail.may_have_arrived_zeroed()) co_return true;
  if (tails_.size() == kMostTails) tails_.erase(tails_.begin());
  tails_.push_back(tail);
  co_return false;
}

Task<bool> ZeroedAppends::written_back(std::uint64_t offset, std::span<const std::byte> data) {
  const CacheContext& context = file_.context();
  const std::uint64_t end = offset + data.size();
  const ByteRange pages = context.pages_of(offset, data.size());
  is_mapped_ = true;
  if (end != pages.end) cropped_at_ = end;
  // The server itself writes back under the pin of a pending WRITE, and drops the page before that WRITE's reply.
  const InodeLock::Holder* holder = file_.lock().holder();
  const bool is_pinned = holder != nullptr && holder->offset && holder->pins != 0;
  std::vector<Tail> suspects;
  std::erase_if(tails_, [&](const Tail& tail) {
    if (!tail.range.overlaps(pages)) return false;
    // The kernel crops a write-back at the i_size of the moment when it sends it (fuse_send_writepage()).
    const bool has_raced = end < tail.range.end;
    if (has_raced && is_pinned && !tail.may_have_arrived_zeroed()) return false;
    const bool carries_zeros =
        !has_raced && tail.beside_pages && offset <= tail.range.begin &&
        has_only_zeros(data.subspan(tail.range.begin - offset, tail.range.end - tail.range.begin));
    if (has_raced || carries_zeros || tail.zeros == Zeros::false_zeros) suspects.push_back(tail);
    return true;
  });
  for (const Tail& tail : suspects) {
    // A truncate, a hole punch or another node may have removed the bytes meanwhile.
    std::vector<std::byte> stored(tail.range.end - tail.range.begin);
    const Result<std::size_t> length =
        co_await context.filesystem->operations().files.read(file_.inode(), tail.range.begin, stored);
    if (length && *length < stored.size()) continue;
    if (!length || tail.may_have_arrived_zeroed() || !has_only_zeros(stored)) co_return true;
  }
  co_return false;
}

}  // namespace corral
