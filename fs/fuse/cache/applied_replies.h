/// Which replies the kernel has applied. A thread applies its reply when it next runs, which may be at any later time.
///
/// The evidence is the thread's next request, its exit, or its being seen asleep outside FUSE. A thread that only
/// computes gives none, and neither does one outside this process's PID namespace, whose ID is 0.
#pragma once

#include <cstdint>
#include <unordered_map>

#include "fs/fuse/cache/cache_context.h"

namespace corral {

class AppliedReplies {
 public:
  struct Reply {
    std::uint32_t thread = 0;
    std::uint64_t number = 0;
  };

  explicit AppliedReplies(CacheContext& context) : context_(context), watch_(context.executor) {}

  /// The reply to the thread's present request.
  Reply expect(std::uint32_t thread);
  bool is_applied(Reply reply) const;
  /// The thread has sent a request that cannot belong to the system call's work on its earlier reply.
  void heard_from(std::uint32_t thread);
  /// Looks in /proc for the threads that have left their calls.
  Task<void> look_for_threads();

 private:
  Task<void> watch_threads();

  CacheContext& context_;
  std::unordered_map<std::uint32_t, std::uint64_t> pending_;  ///< by thread, the number of its reply
  std::uint64_t numbers_ = 0;
  Scope watch_;
};

}  // namespace corral
