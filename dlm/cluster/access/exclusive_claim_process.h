/// A helper process that holds a tool's exclusive claim (exclusive_claim.h) for as long as the tool runs.
///
/// A separate process keeps the heartbeat going while the tool computes, prompts or is stopped. It also restores the
/// slot however the tool exits. Only a host failure leaves the claim behind.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/async/event_loop.h"
#include "base/async/task.h"
#include "base/file_descriptor.h"
#include "base/result.h"
#include "dlm/cluster/access/tool_fencing.h"

namespace corral::cluster {

/// What the access check has found.
struct ClaimRequest {
  std::uint64_t area_offset_bytes = 0;
  std::vector<Slot> silent{};            ///< see ExclusiveClaimOptions
  MakeToolFencer make_fencer = nullptr;  ///< set if the claim needs a reservation key
};

class ExclusiveClaimProcess {
 public:
  /// Returns when other nodes and tools are locked out. Fails like
  /// ExclusiveClaim::begin(), or if the device cannot be opened.
  static Task<Result<std::unique_ptr<ExclusiveClaimProcess>>> start(EventLoop& loop, std::string device,
                                                                    ClaimRequest request);
  /// Blocks until the slot is restored, or for a few seconds if the disk does not respond.
  ~ExclusiveClaimProcess();
  ExclusiveClaimProcess(const ExclusiveClaimProcess&) = delete;
  ExclusiveClaimProcess& operator=(const ExclusiveClaimProcess&) = delete;

  /// The incarnation that holds the claim.
  Member member() const { return member_; }

 private:
  ExclusiveClaimProcess(pid_t process, FileDescriptor line) : process_(process), line_(std::move(line)) {}

  Member member_{};
  pid_t process_;
  FileDescriptor line_;  ///< closing it stops the helper
};

}  // namespace corral::cluster
