/// Holds a command that failed while the whole array was away, and sends it again when the array is back. A failed
/// journal write would otherwise withdraw every node. This is dm-multipath's `queue_if_no_path` for devices without it.
///
/// The caller has not seen the command complete, so nothing that must follow it has been sent. The gate lies above the
/// WriteGate, so a retried write needs a valid lease.
#pragma once

#include <functional>
#include <utility>

#include "base/async/sync.h"
#include "base/disk/forwarding_device.h"

namespace corral {

class RetryGate final : public ForwardingDevice {
 public:
  struct Failure {
    Time began;
    Time ended;
  };
  enum class Verdict { fail, wait, retry };

  /// The device outlives it.
  RetryGate(Executor& executor, Device& device) : ForwardingDevice(device), executor_(executor), changed_(executor) {}

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> flush() override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;

  /// The judge is asked after a failure, and after each look_again() while it says `wait`. Without one, commands fail.
  void set_judge(std::function<Verdict(const Failure&)> judge) {
    judge_ = std::move(judge);
    look_again();
  }
  void look_again() { changed_.notify_all(); }

 private:
  template <class Send>
  Task<Result<>> retried(Send send);
  Task<bool> may_retry(Failure failure);

  Executor& executor_;
  Signal changed_;
  std::function<Verdict(const Failure&)> judge_;
};

}  // namespace corral
