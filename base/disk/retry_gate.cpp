#include "base/disk/retry_gate.h"

#include <cerrno>

namespace corral {

namespace {
/// What the block layer returns when no path is left (BLK_STS_IOERR and BLK_STS_TRANSPORT). A command that has timed
/// out may still be at the target, so it is not sent again.
bool may_be_lost_path(const Error& error) {
  return error.code() == EIO || error.code() == ENOLINK;
}
}  // namespace

/// An image file is never retried: its filesystem reports a failed write-back only once.
Task<bool> RetryGate::may_retry(Failure failure) {
  while (judge_ && life_locks() == nullptr) {
    if (const Verdict verdict = judge_(failure); verdict != Verdict::wait) co_return verdict == Verdict::retry;
    co_await changed_.wait();
  }
  co_return false;
}

template <class Send>
Task<Result<>> RetryGate::retried(Send send) {
  for (;;) {
    const Time began = executor_.recent();
    Result<> result = co_await send();
    if (result || !may_be_lost_path(result.error())) co_return result;
    if (!co_await may_retry({began, executor_.now()})) co_return result;
  }
}

Task<Result<>> RetryGate::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  return retried([this, offset_bytes, spans] { return device_.read(offset_bytes, spans); });
}

Task<Result<>> RetryGate::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  return retried([this, offset_bytes, spans, mode] { return device_.write(offset_bytes, spans, mode); });
}

Task<Result<>> RetryGate::carry(Transfer transfer) {
  return retried([this, transfer] { return device_.carry(transfer); });
}

Task<Result<>> RetryGate::flush() {
  return retried([this] { return device_.flush(); });
}

Task<Result<>> RetryGate::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return retried([this, offset_bytes, length_bytes] { return device_.write_zeros(offset_bytes, length_bytes); });
}

}  // namespace corral
