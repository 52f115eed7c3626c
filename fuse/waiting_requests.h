/// Requests for surviving files (surviving_files.h) that wait for the mount's next life, and are carried out there.
///
/// A fenced node learns of it by a write that fails, before it knows that its life is lost. So a request that has
/// failed with EIO waits here, too. If the node outlives the lease that it had then, the failure was the disk's own,
/// and the process is told. Only requests that can be carried out twice wait.
///
/// A request gets EIO when its file turns out not to survive, and when its process is killed or is one that the
/// next life waits for.
#pragma once

#include <list>
#include <optional>
#include <vector>

#include "fuse/requests/request_context.h"

namespace corral {

class WaitingRequests {
 public:
  explicit WaitingRequests(RequestContext& context) : context_(context), watch_(context.executor) {}

  /// Of a well-formed request.
  bool may_wait(const Request& request) const;
  void add(Message request);
  /// The next life waits until these processes have let go of lost locks, so they must not wait for it.
  void set_awaited(std::vector<std::uint32_t> processes) { awaited_ = std::move(processes); }
  /// For the next life, in order of arrival.
  std::vector<Message> take_all();

 private:
  struct Waiting {
    Message request;
    BlockNo inode;
    Time lease_end;  ///< when it came here
    std::shared_ptr<CachedFile> file{};
    PageCache::Span fill{};  ///< of a READ that keeps pages locked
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
