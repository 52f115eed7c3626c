#include "fs/core/data/direct_growth.h"

#include <utility>

namespace corral {

namespace {
/// Other users of the file wait meanwhile, and the I/O scheduler keeps no more in flight.
constexpr std::size_t kMostGrowthParts = 32;
}  // namespace

bool DirectGrowth::add(std::uint64_t offset, std::span<const std::byte> data) {
  if (closed_ || offset != end_ || parts_.size() == kMostGrowthParts) return false;
  parts_.push_back({.offset = offset, .data = data});
  end_ += data.size();
  in_flight_->changed.notify_all();
  return true;
}

Task<Result<>> DirectGrowth::start(FileData& data, const LockedInode& inode, std::size_t index) {
  const FileData::WriteOptions options{.direct = true, .in_flight = in_flight_, .grows_in_flight = true};
  parts_[index].size_before = inode.size_bytes();
  for (Part part = parts_[index]; part.written < part.data.size(); parts_[index] = part) {
    CO_TRY(const std::size_t written,
           co_await data.write(inode, part.offset + part.written, part.data.subspan(part.written), options));
    part.written += written;
  }
  co_return Result<>{};
}

Task<std::vector<DirectGrowth::Part>> DirectGrowth::run(FileData& data, const LockedInode& inode) {
  const std::uint64_t size_before = inode.size_bytes();
  Result<> result;
  for (std::size_t next = 0; result && !in_flight_->error && (next < parts_.size() || in_flight_->count != 0);) {
    if (next < parts_.size())
      result = co_await start(data, inode, next++);
    else
      co_await in_flight_->changed.wait();
  }
  closed_ = true;
  if (const Result<> stored = co_await finish_pending(in_flight_); !stored) {
    // The kernel fails the whole system call for one part (fuse_aio_complete()).
    result = co_await data.truncate(inode, size_before);
    if (result) result = stored;
    for (Part& part : parts_)
      part.written = 0;
  }
  for (Part& part : parts_)
    if (part.written < part.data.size()) part.error = result.error();
  co_return std::move(parts_);
}

}  // namespace corral
