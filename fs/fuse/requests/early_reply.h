/// Replies to a direct READ or WRITE from the I/O thread that completed the transfer (base/disk/completion_hook.h).
///
/// The I/O thread cannot check whether the node's lease is still valid. It is given a deadline, after which it leaves
/// the reply to the event loop thread. The request holds its glock until it resumes on the event loop. So whatever the
/// process does next, on any node, is ordered after the request.
#pragma once

#include <functional>
#include <optional>
#include <span>

#include "base/disk/completion_hook.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class EarlyReply final : public CompletionHook {
 public:
  /// `bytes` is the complete reply to a successful transfer. `is_allowed` is called under the inode glock.
  EarlyReply(RequestContext& context, Request& request, std::span<const std::byte> bytes,
             std::function<bool()> is_allowed)
      : context_(context), request_(request), bytes_(bytes), is_allowed_(std::move(is_allowed)) {}

  void prepare() override;
  void run() override;
  /// Call this after the transfer. Returns true if the reply has already been sent.
  bool settle();

 private:
  RequestContext& context_;
  Request& request_;
  std::span<const std::byte> bytes_;
  std::function<bool()> is_allowed_;
  std::optional<Channel::Notifier> kernel_;
  Time until_{};
  bool given_ = false;
};

}  // namespace corral
