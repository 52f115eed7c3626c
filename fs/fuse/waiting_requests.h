/// Requests for surviving files (surviving_files.h) that wait for the mount's next incarnation, which executes them.
///
/// A fenced node sees a write fail before it knows that its incarnation is lost. So a request that has failed with EIO
/// also waits here. If the node outlives the lease that it held at that time, the failure was a real disk error, and
/// the process gets EIO. Only idempotent requests wait.
///
/// A request also gets EIO if its file does not survive, if its process is killed, or if the next incarnation is
/// waiting for its process.
///
/// After a crash, all requests wait for a while, except those that the crashed process may have carried out.
#pragma once

#include <list>
#include <optional>
#include <vector>

#include "fs/fuse/requests/request_context.h"

namespace corral {

class WaitingRequests {
 public:
  explicit WaitingRequests(RequestContext& context) : context_(context), watch_(context.executor) {}

  /// `request` must be well-formed.
  bool may_wait(const Request& request) const;
  /// The same for the time after a crash.
  bool waits_for_restart(const Request& request) const;
  void begin_restart();
  /// The crashed process cannot exit while one of its threads waits in the kernel, perhaps behind a waiting request.
  void set_predecessor_exiting(bool exiting);
  void add(Message request);
  /// Only the wait for a file lock ends at a signal.
  void interrupt(std::uint64_t unique);
  /// If the process of this FLUSH is exiting, its asynchronous writes fail (requests/direct_writes.h).
  void flush(const Request& flush);
  bool empty() const { return waiting_.empty(); }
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
  bool is_restarting() const { return context_.executor.now() < restart_limit_; }
  bool survives(BlockNo inode) const;
  bool is_from_guest(const Waiting& waiting) const;
  Time deadline(const Waiting& waiting, bool slots_are_full) const;
  bool is_in_vain(const Waiting& waiting) const;
  bool may_block_next_incarnation() const;
  Task<void> watch();

  RequestContext& context_;
  std::list<Waiting> waiting_;
  std::vector<std::uint32_t> awaited_;
  std::optional<Time> kernel_busy_since_;
  Time restart_limit_{};
  std::optional<Time> predecessor_exiting_since_;
  Scope watch_;
};

}  // namespace corral
