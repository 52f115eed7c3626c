/// Decides whether a request runs now, waits for the next incarnation, or is refused, and whether its reply is sent.
///
/// Each request runs as a coroutine, to completion, as on a local filesystem. But the request of a killed process is
/// cancelled if it has changed nothing yet (running_requests.h), and any signal interrupts a wait for a file lock.
///
/// On a cluster mount a reply is sent only while the node is certain of its locks. It is held otherwise, and becomes
/// EIO if they prove to be lost.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "fs/fuse/background_requests.h"
#include "fs/fuse/requests/request_handlers.h"
#include "fs/fuse/running_requests.h"
#include "fs/fuse/waiting_requests.h"

namespace corral {

class Dispatcher {
 public:
  Dispatcher(RequestContext& context, RequestHandlers& handlers);

  Request request_of(Message message) { return {context_.channel, std::move(message), latencies_}; }
  /// The request must be well-formed.
  void serve(Request request);
  void interrupt(std::uint64_t unique);

  bool is_serving() const { return serving_; }
  /// The context's filesystem serves from now on, beginning with the requests that have waited for it.
  void begin_serving();
  void stop_serving() { serving_ = false; }
  /// Sends the held replies, or this error in their place unless it is 0.
  void settle_held(int error);
  /// Called when processes hold no file lock of a lost incarnation any more.
  std::function<void()> on_lost_locks_gone;

  /// The requests, and other tasks that use the filesystem.
  Scope& tasks() { return tasks_; }
  std::size_t running() const { return tasks_.running(); }
  /// Says what has not finished, or nothing.
  std::string describe_unfinished() const;
  const RunningRequests& running_requests() const { return running_; }
  BackgroundRequests& background_requests() { return background_; }
  /// Whether a request that is no longer running still lacks its reply.
  bool has_delayed_replies() const { return settling_ || !waiting_.empty(); }
  WaitingRequests& waiting_requests() { return waiting_; }
  const std::array<LatencyHistogram, protocol::kOpcodes>& latencies() const { return latencies_.of; }

 private:
  bool is_lost(const Request& request, std::uint64_t handle) const;
  bool is_unverified(std::uint64_t node) const;
  /// The filesystem withdraws before the mount learns of it.
  bool has_incarnation() const { return serving_ && !context_.filesystem->volume().withdrawn; }
  bool is_audit_that_would_wait(const Request& request) const;
  bool reply_at_once(Request& request, std::optional<std::uint64_t> handle);
  void refuse(Request request);
  Task<void> run_or_wait(Message request);
  Task<void> run(Request request);
  Task<void> run_for_kernel(Request request);
  Task<void> execute(Request request);
  Channel::Verdict judge_answer() const;
  Task<void> settle_held_answers();

  RequestContext& context_;
  RequestHandlers& handlers_;
  RunningRequests running_;
  WaitingRequests waiting_;
  BackgroundRequests background_{context_.executor};
  RequestLatencies latencies_;
  bool serving_;
  bool settling_ = false;  ///< settle_held_answers() is running
  Signal held_settled_;
  /// Last: its frames use all of the above when they are destroyed.
  Scope tasks_;
};

}  // namespace corral
