/// The answer to a direct READ or WRITE, given by the thread that has moved the bytes (disk/completion_hook.h).
///
/// That thread cannot ask whether the node is still certain of its locks. It is told until when the node is, and leaves
/// a later answer to the loop's thread. The request holds its glock until the loop's thread has it back, so whatever
/// the answered process does next, on any node, comes after it.
#pragma once

#include <optional>
#include <span>

#include "disk/completion_hook.h"
#include "fuse/cache/file_change.h"
#include "fuse/requests/request_context.h"

namespace corral {

class EarlyReply final : public CompletionHook {
 public:
  /// `bytes`: the whole answer, as it is when the transfer has succeeded.
  EarlyReply(RequestContext& context, Request& request, std::span<const std::byte> bytes,
             const FileWrite* write = nullptr)
      : context_(context), request_(request), bytes_(bytes), write_(write) {}

  void prepare() override;
  void run() override;
  /// After the transfer. True if the request needs no other answer.
  bool settle();

 private:
  RequestContext& context_;
  Request& request_;
  std::span<const std::byte> bytes_;
  const FileWrite* write_;
  std::optional<Channel::Notifier> kernel_;
  Time until_{};
  bool given_ = false;
};

}  // namespace corral
