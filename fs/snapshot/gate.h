/// The layer through which a node's filesystem and its journal replays write. While a snapshot runs, a write waits
/// until the chunks that it overwrites are saved. Without one, the gate only counts the writes in flight.
#pragma once

#include <cstdint>
#include <map>
#include <memory>

#include "base/disk/forwarding_device.h"
#include "fs/snapshot/follower.h"

namespace corral::snapshot {

class Gatekeeper {
 public:
  explicit Gatekeeper(Context& context) : context_(context), landed_(context.executor), work_(context.executor) {}

  /// Asks this server from now on, for the snapshot `id`, or for whichever it has if that is 0.
  void follow(Member server, std::uint64_t id, std::string server_name);
  /// Tells the server when no write is in flight that began before follow().
  void confirm(Member server, std::uint64_t id);
  /// Null if this node does not follow that server.
  Follower* follower_of(Member server) const;
  /// There is more than one only while a message about an earlier snapshot is in flight.
  const std::map<Member, std::shared_ptr<Follower>>& followers() const { return followers_; }

  /// Runs `write`, which has not started, when the range may be overwritten.
  Task<Result<>> pass(ByteRange range, Task<Result<>> write);
  /// For ranges that the kernel is about to write directly. A snapshot gives errors for them from then on.
  Task<Result<>> exclude(std::vector<ByteRange> ranges);

 private:
  template <class Ask>
  Task<Result<>> ask_all(Ask ask);
  Task<void> run(Member server, std::shared_ptr<Follower> follower);
  Task<void> confirm_when_idle(Member server, std::uint64_t id);

  Context& context_;
  std::map<Member, std::shared_ptr<Follower>> followers_;
  std::uint64_t followers_added_ = 0;
  std::uint64_t in_flight_ = 0;
  Signal landed_;
  Scope work_;
};

/// A device whose writes pass the gate.
class GatedDevice final : public ForwardingDevice {
 public:
  /// `background` is the same layer over `device.background()`, or null if this is that layer.
  GatedDevice(Gatekeeper& keeper, Device& device, Device* background)
      : ForwardingDevice(device), keeper_(keeper), background_(background) {}

  using Device::read;
  using Device::write;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Device& background() override { return background_ != nullptr ? *background_ : *this; }

 private:
  Gatekeeper& keeper_;
  Device* background_;
};

}  // namespace corral::snapshot
