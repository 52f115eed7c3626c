/// The kernel's end of a FUSE connection: /dev/fuse, or a modelled kernel in tests.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>

#include <sys/types.h>
#include <sys/uio.h>

#include "base/async/event_loop.h"
#include "base/file_descriptor.h"
#include "fs/fuse/kernel/requests_in_flight.h"

namespace corral {

class KernelEnd {
 public:
  virtual ~KernelEnd() = default;
  /// Calls `drain` while requests are waiting, until the watch is destroyed.
  virtual Result<std::unique_ptr<EventLoop::Watch>> watch(std::function<EventLoop::Drained()> drain) const = 0;
  /// Takes one request, as readv(2) does. It never blocks.
  virtual ssize_t receive(std::span<const iovec> parts) const = 0;
  /// Sends a reply or a notification, from any thread, and returns an errno value.
  virtual int send(std::span<const iovec> parts) const = 0;

  /// send() with the header of a reply, or of a notification.
  int reply(std::uint64_t unique, int error, std::span<const iovec> parts) const;
  int notify(int code, std::span<const iovec> parts) const { return reply(0, -code, parts); }
};

/// /dev/fuse, or a SOCK_SEQPACKET socket in tests.
class FuseDevice final : public KernelEnd {
 public:
  /// `in_flight` is set if another process is to take over after a crash.
  FuseDevice(EventLoop& loop, FileDescriptor descriptor, std::optional<RequestsInFlight> in_flight = {})
      : loop_(loop), descriptor_(std::move(descriptor)), in_flight_(std::move(in_flight)) {}
  const std::optional<RequestsInFlight>& in_flight() const { return in_flight_; }
  int descriptor() const { return descriptor_.get(); }
  Result<std::unique_ptr<EventLoop::Watch>> watch(std::function<EventLoop::Drained()> drain) const override {
    return loop_.watch_readable(descriptor(), std::move(drain));
  }
  ssize_t receive(std::span<const iovec> parts) const override;
  int send(std::span<const iovec> parts) const override;

 private:
  void fault_in(const iovec& buffer) const;

  EventLoop& loop_;
  FileDescriptor descriptor_;
  std::optional<RequestsInFlight> in_flight_;
  mutable const void* faulted_in_ = nullptr;
  mutable std::uint64_t forks_seen_ = 0;
};

}  // namespace corral
