#include "tools/corral/snapshot/snapshot_device.h"

#include <algorithm>
#include <cstring>
#include <ranges>

#include <nlohmann/json.hpp>

#include "base/disk/transfer_check.h"
#include "fs/control/unix_address.h"
#include "fs/snapshot/chunks.h"

namespace corral {

using snapshot::kChunkBytes;

namespace {
/// 32 MiB.
constexpr std::size_t kMostCachedChunks = 512;
}  // namespace

SnapshotDevice::SnapshotDevice(EventLoop& loop, const CorralMount& mount)
    : loop_(loop),
      mount_(mount),
      name_("snapshot of " + mount.directory),
      free_buffers_(std::from_range, std::views::iota(0U, snapshot_channel::kBuffers)),
      changed_(loop.executor()),
      loading_(loop.executor()) {}

Result<> SnapshotDevice::connect(const snapshot_channel::SnapshotRequest& request, FileDescriptor store) {
  TRY(const reports::Status status, mount_.status());
  const auto invitation = reply_as<snapshot_channel::Invitation>(mount_.ask(request));
  if (!invitation && invitation.error().message().contains("is not known"))
    return fail(EOPNOTSUPP, "the mount runs release {}, which knows no snapshots; run corral upgrade",
                status.release.value_or("0.3.0 or older"));
  TRY_VOID(invitation);
  TRY(const UnixAddress address, UnixAddress::of(invitation->socket));
  TRY(buffers_, SharedMemory::create("corral-snapshot", snapshot_channel::kBuffers * snapshot_channel::kBufferBytes /
                                                            sizeof(std::uint64_t)));
  auto [own, other] = open_socket_pair();
  const FileDescriptor door(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  snapshot_channel::Descriptors passed{.descriptors = {other.get(), store.get(), buffers_->descriptor()}};
  if (!own || !door || ::connect(door.get(), address.get(), address.length()) != 0 || !passed.send(door.get()))
    return fail(errno, "{}: {}", invitation->socket, std::strerror(errno));
  socket_ = std::move(own);
  TRY(watch_, loop_.watch_readable(socket_.get(), [this] { return drain(); }));
  return {};
}

Task<Result<>> SnapshotDevice::take(snapshot_channel::SnapshotRequest request, FileDescriptor store) {
  CO_TRY_VOID(connect(request, std::move(store)));
  while (geometry_.size_bytes == 0 && !ended_)
    co_await changed_.wait();
  if (ended_) co_return std::unexpected(*ended_);
  co_return Result<>{};
}

EventLoop::Drained SnapshotDevice::drain() {
  const auto take = [this](snapshot_channel::Reply reply) { take_reply(std::move(reply)); };
  if (!snapshot_channel::receive_all<snapshot_channel::Reply>(socket_.get(), take)) {
    take({.error = "the snapshot has ended: the mount process has exited, or has closed the connection"});
    watch_.reset();
  }
  changed_.notify_all();
  return EventLoop::Drained::all;
}

void SnapshotDevice::take_reply(snapshot_channel::Reply reply) {
  using Kind = snapshot_channel::Reply::Kind;
  if (reply.kind == Kind::taken) {
    geometry_.size_bytes = reply.size_bytes;
    geometry_.sector_bytes = geometry_.physical_sector_bytes = reply.sector_bytes;
    has_acls_ = reply.has_acls;
  } else if (reply.kind == Kind::read) {
    replies_.at(reply.buffer) = std::move(reply.error);
  } else if (!ended_) {
    ended_.emplace(EIO, std::move(reply.error), ErrorKind::device);
    if (on_loss) on_loss(*ended_);
  }
}

void SnapshotDevice::abort(Error reason) {
  if (!ended_) ended_ = std::move(reason);
  watch_.reset();
  socket_ = FileDescriptor();
  changed_.notify_all();
}

/// It waits for the mount process, so that the next command finds no snapshot.
Task<Result<>> SnapshotDevice::finish(Result<> use) {
  on_loss = nullptr;
  if (first_failure_) use = std::unexpected(first_failure_->within("a read of the snapshot has failed"));
  if (ended_) use = std::unexpected(*ended_);
  if (use) use = co_await fetch(0, {});
  shutdown(socket_.get(), SHUT_WR);
  while (watch_)
    co_await changed_.wait();
  co_return use;
}

/// The spans fit one buffer.
Task<Result<>> SnapshotDevice::fetch(std::uint64_t offset_bytes, std::vector<ReadSpan> spans) {
  while (!ended_ && free_buffers_.empty())
    co_await changed_.wait();
  if (ended_) co_return std::unexpected(*ended_);
  const std::uint32_t buffer = free_buffers_.back();
  free_buffers_.pop_back();
  snapshot_channel::send(socket_.get(), snapshot_channel::Read{buffer, offset_bytes, total_size<ReadSpan>(spans)});
  while (!ended_ && !replies_[buffer])
    co_await changed_.wait();
  if (ended_) co_return std::unexpected(*ended_);
  const std::string error = *std::exchange(replies_[buffer], std::nullopt);
  free_buffers_.push_back(buffer);
  changed_.notify_all();
  if (!error.empty()) co_return fail_device(EIO, "{}", error);
  WriteSpan bytes = std::as_bytes(buffers_->words()).subspan(buffer * snapshot_channel::kBufferBytes);
  for (const ReadSpan& span : spans) {
    std::ranges::copy(bytes.first(span.size()), span.begin());
    bytes = bytes.subspan(span.size());
  }
  co_return Result<>{};
}

Task<void> SnapshotDevice::fetch_into(std::uint64_t offset_bytes, std::vector<ReadSpan> spans, Result<>& outcome) {
  if (Result<> fetched = co_await fetch(offset_bytes, std::move(spans)); !fetched) outcome = std::move(fetched);
}

Task<Result<>> SnapshotDevice::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY(const std::uint64_t bytes, check_read(*this, offset_bytes, spans));
  if (ended_) co_return std::unexpected(*ended_);
  Result<> outcome;
  if (bytes < kChunkBytes) {
    for (auto span = spans.begin(); span != spans.end() && outcome; offset_bytes += span->size(), ++span)
      outcome = co_await read_through_cache(offset_bytes, *span);
  } else {
    Scope fetching(loop_.executor());
    std::vector<ReadSpan> part;
    std::size_t filled = 0;
    for (ReadSpan rest : spans) {
      while (!rest.empty()) {
        part.push_back(rest.first(std::min(rest.size(), snapshot_channel::kBufferBytes - filled)));
        rest = rest.subspan(part.back().size());
        filled += part.back().size();
        if (filled < snapshot_channel::kBufferBytes) continue;
        fetching.spawn(fetch_into(offset_bytes, std::exchange(part, {}), outcome));
        offset_bytes += std::exchange(filled, 0);
      }
    }
    if (!part.empty()) fetching.spawn(fetch_into(offset_bytes, std::move(part), outcome));
    co_await fetching.join();
  }
  if (!outcome && !first_failure_) first_failure_ = outcome.error();
  co_return outcome;
}

Task<Result<>> SnapshotDevice::read_through_cache(std::uint64_t offset_bytes, ReadSpan into) {
  const snapshot::ByteRange range{offset_bytes, into.size()};
  for (std::uint64_t number = range.first_chunk(); number < range.end_chunk(); ++number) {
    const snapshot::ByteRange part = range.part_in(number);
    const ReadSpan target = into.subspan(part.offset - offset_bytes, part.length);
    const std::shared_ptr<Chunk> chunk = find_or_load(number);
    while (!chunk->is_readable.has_value())
      co_await changed_.wait();
    if (*chunk->is_readable) {
      std::ranges::copy(chunk->bytes.span().subspan(part.offset % kChunkBytes, part.length), target.begin());
    } else {
      // The bad sector or the mapped file may be elsewhere in the chunk.
      CO_TRY_VOID(co_await fetch(part.offset, std::vector(1, target)));
    }
  }
  co_return Result<>{};
}

std::shared_ptr<SnapshotDevice::Chunk> SnapshotDevice::find_or_load(std::uint64_t number) {
  if (const auto found = chunks_.find(number); found != chunks_.end()) return found->second;
  if (chunks_by_age_.size() == kMostCachedChunks) {
    chunks_.erase(chunks_by_age_.front());
    chunks_by_age_.pop_front();
  }
  const std::uint64_t bytes = snapshot::ByteRange{0, geometry_.size_bytes}.part_in(number).length;
  auto chunk = std::make_shared<Chunk>(AlignedBuffer(bytes, false));
  chunks_.emplace(number, chunk);
  chunks_by_age_.push_back(number);
  loading_.spawn(load(number, chunk));
  return chunk;
}

Task<void> SnapshotDevice::load(std::uint64_t number, std::shared_ptr<Chunk> chunk) {
  const Result<> fetched = co_await fetch(number * kChunkBytes, std::vector(1, chunk->bytes.span()));
  chunk->is_readable = fetched.has_value();
  changed_.notify_all();
}

}  // namespace corral
