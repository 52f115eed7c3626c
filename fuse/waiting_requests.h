/// Requests for surviving files (surviving_files.h) that wait for the mount's next incarnation, which executes them.
///
/// A fenced node sees a write fail before it knows that its incarnation is lost. So a request that has failed with EIO
/// also waits here. If the node outlives the lease that it held at that time, the failure was a real disk error, and
/// the process gets EIO. Only idempotent requests wait.
///
/// A request also gets EIO if its file does not survive, if its process is killed, or if the next incarnation is
/// waiting for its process.
#pragma once

#include <list>
#include <optional>
#include <vector>

#include "fuse/requests/request_context.h"

namespace corral {

class WaitingRequests {
 public:
  explicit WaitingRequests(RequestContext& context) : context_(context), watch_(context.executor) {}

  /// `request` must be well-formed.
  bool may_wait(const Request& request) const;
  void add(Message request);
  /// The next incarnation waits until these processes have released their lost locks, so they must not wait for it.
  void set_awaited(std::vector<std::uint32_t> processes) { awaited_ = std::move(processes); }
  /// Hands the requests to the next incarnation, in order of arrival.
  std::vector<Message> take_all();

 private:
  struct Waiting {
    Message request;
    BlockNo inode;
    Time lease_end;  ///< the lease's expiry time when the request was queued
    std::shared_ptr<CachedFile> file{};
    PageCache::Span fill{};  ///< set for a READ that keeps pages locked
  };
  bool is_in_vain(const Waiting& waiting) const;
  bool may_block_next_incarnation() const;
  bool blocks_next_incarnation();
  Task<void> watch();

  RequestContext& context_;
  std::list<Waiting> waiting_;
  std::vector<std::uint32_t> awaited_;
  std::optional<Time> kernel_busy_since_;
  Scope watch_;
};

}  // namespace corral
