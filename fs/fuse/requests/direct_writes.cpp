#include "fs/fuse/requests/direct_writes.h"

#include <algorithm>

#include <fcntl.h>

#include "fs/fuse/requests/file_handles.h"

namespace corral {

template <class Predicate>
Task<Result<>> DirectWrites::outwait_if(std::uint64_t before_serial, Predicate is_awaited) {
  const auto is_in_the_way = [&](const Write& write) { return write.serial_ < before_serial && is_awaited(write); };
  while (!CancellationToken::is_cancelled()) {
    if (std::ranges::none_of(writes_, is_in_the_way)) co_return Result<>{};
    co_await ended_.wait_interruptibly();
  }
  co_return fail(EINTR);
}

DirectWrites::Write::Write(DirectWrites& all, const Request& request)
    : all_(all),
      serial_(all.next_serial_++),
      node_(request.header().nodeid),
      thread_(request.header().pid),
      process_(all.unwatched_process_of(request)),
      owner_(request.fixed<fuse_write_in>().lock_owner) {
  const auto& in = request.fixed<fuse_write_in>();
  range_ = {.begin = in.offset, .end = in.offset + in.size};
  if (all.is_of_exited_process(request)) token_->cancel();
  all.writes_.push_back(*this);
}

DirectWrites::Write::~Write() {
  all_.writes_.erase(all_.writes_.iterator_to(*this));
  all_.ended_.notify_all();
}

Task<Result<>> DirectWrites::Write::wait_for_turn() {
  return all_.outwait_if(serial_,
                         [this](const Write& other) { return other.node_ == node_ && other.range_.overlaps(range_); });
}

/// The worker that has sent the write may exit long before its process.
Result<> DirectWrites::Write::begin_to_store() {
  const KernelControl& control = all_.context_.control;
  if (process_ != 0 && control.is_gone(process_) && control.is_gone(thread_)) return fail(EINTR);
  is_storing_ = true;
  return {};
}

void DirectWrites::Write::end_storing() {
  is_storing_ = false;
  all_.ended_.notify_all();
}

std::uint32_t DirectWrites::unwatched_process_of(const Request& write) {
  const auto& in = write.fixed<fuse_write_in>();
  if ((in.flags & O_DIRECT) == 0 && !handles_.contains(in.fh)) return 0;
  const KernelControl& control = context_.control;
  const std::uint32_t thread = write.header().pid;
  // The handle may be older than this process, or have got its flag from fcntl(2).
  Handle& handle = handles_[in.fh];
  if (const auto known = handle.unwatched.find(in.lock_owner); known != handle.unwatched.end()) {
    if (!control.is_gone(known->second) || control.is_gone(thread)) return known->second;
    // A new process has inherited the handle, and has got the same owner.
    handle.unwatched.erase(known);
  }
  if (handle.was_known_at_open) return 0;
  return handle.unwatched[in.lock_owner] = control.process_of(thread);
}

/// A new process may have the same owner, and a thread that has submitted AIO may exit before its process.
bool DirectWrites::is_of_exited_process(const Request& write) {
  const auto& in = write.fixed<fuse_write_in>();
  const auto found = exited_.find(in.lock_owner);
  return found != exited_.end() && FileHandles::number(in.fh) <= found->second &&
         context_.control.fate(write.header().pid) != KernelControl::Fate::alive;
}

bool DirectWrites::opened(std::uint64_t handle, std::uint32_t flags) {
  if ((flags & O_DIRECT) == 0 || (flags & O_ACCMODE) == O_RDONLY) return false;
  handles_[handle].was_known_at_open = true;
  return true;
}

void DirectWrites::closed(std::uint64_t handle) {
  handles_.erase(handle);
}

void DirectWrites::forget_exited() {
  if (!exited_.empty() && context_.receive_requests()) exited_.clear();
}

bool DirectWrites::any_to(std::uint64_t node) const {
  return std::ranges::find(writes_, node, &Write::node_) != writes_.end();
}

Task<Result<>> DirectWrites::outwait(std::uint64_t node) {
  return outwait_if(next_serial_, [node](const Write& write) { return write.node_ == node; });
}

bool DirectWrites::any_storing(std::uint64_t node, ByteRange range) const {
  return std::ranges::any_of(writes_, [=](const Write& write) { return write.stores_to(node, range); });
}

Task<Result<>> DirectWrites::outwait_storing(std::uint64_t node, ByteRange range) {
  return outwait_if(next_serial_, [=](const Write& write) { return write.stores_to(node, range); });
}

Task<void> DirectWrites::flush(const Request& request, bool file_is_locked, std::uint64_t latest_handle) {
  const auto& in = request.fixed<fuse_flush_in>();
  const std::uint64_t node = request.header().nodeid;
  const std::uint64_t owner = in.lock_owner;
  const bool has_writes = std::ranges::find(writes_, owner, &Write::owner_) != writes_.end();
  // Only a close that could matter pays for the look at its thread.
  const bool may_have_unseen_writes = handles_.contains(in.fh) || (file_is_locked && !handles_.empty());
  if (!has_writes && !may_have_unseen_writes) co_return;
  const bool exits = context_.control.fate(request.header().pid) != KernelControl::Fate::alive;
  if (exits) exited_[owner] = latest_handle;
  if (!exits && handles_.contains(in.fh))
    handles_[in.fh].unwatched[owner] = context_.control.process_of(request.header().pid);
  forget_exited();
  for (const Write& write : writes_)
    if (exits && write.owner_ == owner) write.token_->cancel();
  const auto is_own = [=](const Write& write) { return write.owner_ == owner && (exits || write.node_ == node); };
  // A FLUSH cannot be cancelled.
  static_cast<void>(co_await outwait_if(next_serial_, is_own));
}

}  // namespace corral
