#include "fs/fuse/waiting_requests.h"

#include <algorithm>

#include <fcntl.h>

#include "base/process/process_state.h"
#include "fs/fuse/running_requests.h"

namespace corral {

namespace {
constexpr Duration kBetweenLooks = std::chrono::milliseconds(100);
/// These timers end waits with an error.
constexpr Duration kLongestRestart = std::chrono::seconds(30);
/// The stages of deadline().
constexpr Duration kLongestExit = std::chrono::milliseconds(500);
constexpr Duration kLongestBlockingAlone = std::chrono::seconds(3);
constexpr Duration kLongestGuestAlone = std::chrono::seconds(8);
constexpr Duration kLongestBlocking = std::chrono::seconds(10);
constexpr Duration kLongestSuspectedGuest = std::chrono::seconds(20);
constexpr Duration kLongestGuest = std::chrono::minutes(2);

bool changes_nothing(std::uint32_t opcode) {
  constexpr std::array<std::uint32_t, 12> kOpcodes{FUSE_LOOKUP,    FUSE_GETATTR, FUSE_READLINK, FUSE_OPEN,
                                                   FUSE_OPENDIR,   FUSE_READ,    FUSE_READDIR,  FUSE_GETXATTR,
                                                   FUSE_LISTXATTR, FUSE_STATFS,  FUSE_LSEEK,    FUSE_GETLK};
  return std::ranges::find(kOpcodes, opcode) != kOpcodes.end();
}

/// The kernel sends no write-back of a file until its truncate has a reply (fuse_set_nowrite() in fuse_do_setattr()),
/// and the invalidation of a dirty page waits for that write-back (fuse_launder_folio()).
bool suspends_write_back(const Message& request) {
  return request.header().opcode == FUSE_SETATTR &&
         (reinterpret_cast<const fuse_setattr_in*>(request.arguments().data())->valid & FATTR_SIZE) != 0;
}

/// A thread that has submitted an asynchronous request may exit before the reply, while its process continues.
bool is_dying(std::uint32_t thread, std::uint32_t process) {
  const std::string asking = std::to_string(process_status(std::to_string(thread)).empty() ? process : thread);
  return is_being_killed(asking) || is_ending(asking);
}
}  // namespace

bool WaitingRequests::survives(BlockNo inode) const {
  return context_.settings.files_survive && context_.survivors.may_survive(inode);
}

void WaitingRequests::begin_restart() {
  restart_limit_ = context_.executor.now() + kLongestRestart;
}

void WaitingRequests::set_predecessor_exiting(bool exiting) {
  predecessor_exiting_since_ = exiting ? std::optional(context_.executor.now()) : std::nullopt;
  if (!exiting) context_.ledger.drop_inherited_calls();
}

/// A request that releases something takes effect at once, because the next incarnation may be waiting for it.
bool WaitingRequests::waits_for_restart(const Request& request) const {
  const fuse_in_header& header = request.header();
  if (!is_restarting() || context_.is_own(request) || header.opcode == FUSE_SYNCFS) return false;
  if (changes_nothing(header.opcode)) return true;
  return (header.unique & protocol::kResent) == 0 && is_cancellable(request.message());
}

bool WaitingRequests::may_wait(const Request& request) const {
  if (!survives(context_.inode_of(request))) return false;
  switch (request.header().opcode) {
    case FUSE_READ:
    case FUSE_FSYNC:
    case FUSE_FALLOCATE:
    case FUSE_LSEEK:
      return true;
    case FUSE_WRITE: {
      const auto& in = request.fixed<fuse_write_in>();
      const std::uint32_t flags = in.flags | (FileHandles::is_direct(in.fh) ? O_DIRECT : 0);
      return SurvivingFiles::needs_stamp(flags) && (in.write_flags & FUSE_WRITE_CACHE) == 0;
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR:
    case FUSE_GETXATTR:  // the kernel reads capabilities and ACLs before a write
      return !context_.is_own(request);
    default:
      return false;
  }
}

void WaitingRequests::add(Message request) {
  const BlockNo inode = context_.numbers.to_inode(request.header().nodeid);
  const Time lease_end =
      context_.filesystem != nullptr ? context_.filesystem->glocks().lock_space().certain_until() : Time{};
  waiting_.push_back({std::move(request), inode, lease_end});
  if (const Message& added = waiting_.back().request; added.header().opcode == FUSE_READ) {
    // The READ's pages are locked and empty, so they need no invalidation.
    const auto& in = *reinterpret_cast<const fuse_read_in*>(added.arguments().data());
    if ((in.read_flags & FUSE_READ_LOCKOWNER) == 0) {
      Waiting& read = waiting_.back();
      read.file = context_.caches.file(inode);
      read.fill.range = context_.caches.context().pages_of(in.offset, in.size);
      read.fill.awaits_since = context_.executor.now();
      read.file->pages().add_fill(read.fill);
    }
  }
  if (watch_.running() == 0) watch_.spawn(watch());
}

void WaitingRequests::interrupt(std::uint64_t unique) {
  waiting_.remove_if([this, unique](const Waiting& waiting) {
    if (waiting.request.header().unique != unique || waiting.request.header().opcode != FUSE_SETLKW) return false;
    context_.channel.answer(waiting.request, EINTR, {}, true);
    return true;
  });
}

void WaitingRequests::flush(const Request& flush) {
  const auto is_of_owner = [owner = flush.fixed<fuse_flush_in>().lock_owner](const Waiting& waiting) {
    return waiting.request.header().opcode == FUSE_WRITE &&
           reinterpret_cast<const fuse_write_in*>(waiting.request.arguments().data())->lock_owner == owner;
  };
  if (std::ranges::none_of(waiting_, is_of_owner)) return;
  if (context_.control.fate(flush.header().pid) == KernelControl::Fate::alive) return;
  waiting_.remove_if([&](const Waiting& waiting) {
    if (is_of_owner(waiting)) context_.channel.answer(waiting.request, EIO, {}, true);
    return is_of_owner(waiting);
  });
}

std::vector<Message> WaitingRequests::take_all() {
  std::vector<Message> all;
  all.reserve(waiting_.size());
  for (Waiting& waiting : waiting_)
    all.push_back(std::move(waiting.request));
  waiting_.clear();
  restart_limit_ = {};
  return all;
}

/// qemu locks its images, and bypasses the page cache of those that survive.
bool WaitingRequests::is_from_guest(const Waiting& waiting) const {
  return survives(waiting.inode) && !waiting.file && context_.locks.held().any_on(waiting.inode);
}

/// When the request fails because it may block the rejoin. The kernel does not show which request holds the lock that
/// the rejoin needs. So the likely ones fail first, and guests last (the table in docs/internals/HANDOVER.md).
Time WaitingRequests::deadline(const Waiting& waiting, bool slots_are_full) const {
  Time earliest = Time::max();
  const auto limit = [&earliest](std::optional<Time> since, Duration longest) {
    if (since) earliest = std::min(earliest, *since + longest);
  };
  const std::uint32_t opcode = waiting.request.header().opcode;
  const std::shared_ptr<CachedFile> file = context_.caches.active_file(waiting.inode);
  const bool is_evicting = file && file->pages().is_evicting();
  const bool had_call = context_.ledger.had_call(waiting.inode);
  const bool is_guest = is_from_guest(waiting);

  if (waiting.file && waiting.file->pages().blocks_eviction(waiting.fill)) {
    // Only read-ahead asks for several pages, and the kernel hides its failure.
    const bool is_read_ahead = waiting.fill.range.end - waiting.fill.range.begin > context_.caches.context().page_bytes;
    limit(waiting.fill.awaits_since, is_read_ahead ? kBetweenLooks : kLongestBlockingAlone);
  }
  if (is_evicting && suspends_write_back(waiting.request)) limit(kernel_busy_since_, kLongestBlockingAlone);
  // Without a call into the kernel, no request can keep the crashed process from exiting.
  if (!survives(waiting.inode) && context_.ledger.had_any_call()) {
    const bool reads_another_file =
        changes_nothing(opcode) && context_.survivors.is_only_read(waiting.inode) && !had_call;
    limit(predecessor_exiting_since_, reads_another_file ? kLongestBlocking : kLongestExit);
  }
  if (had_call) limit(predecessor_exiting_since_, is_guest ? kLongestGuestAlone : kLongestBlockingAlone);
  // Only I/O holds a page lock or a background request slot.
  if (is_guest)
    limit(kernel_busy_since_, is_evicting || slots_are_full ? kLongestSuspectedGuest : kLongestGuest);
  else if (survives(waiting.inode) || opcode == FUSE_READ)
    limit(kernel_busy_since_, kLongestBlocking);
  return earliest;
}

bool WaitingRequests::is_in_vain(const Waiting& waiting) const {
  if (!survives(waiting.inode) && !is_restarting()) return true;
  Filesystem* filesystem = context_.filesystem;
  const bool lives =
      filesystem != nullptr && !filesystem->volume().withdrawn && filesystem->glocks().lock_space().certain();
  if (lives && context_.executor.now() > waiting.lease_end) return true;
  const std::uint32_t thread = waiting.request.header().pid;
  if (!awaited_.empty() && std::ranges::count(awaited_, process_of_thread(thread)) != 0) return true;
  return is_dying(thread, context_.survivors.opener(waiting.inode));
}

/// The lost incarnation ends only after the kernel has invalidated its pages. A killed process exits only after the
/// replies to its asynchronous requests. For either, the kernel may need a lock or a background request slot that a
/// waiting request holds.
bool WaitingRequests::may_block_next_incarnation() const {
  if (predecessor_exiting_since_ || (context_.filesystem == nullptr && context_.caches.is_dropping_all())) return true;
  if (context_.filesystem == nullptr)
    return waiting_.size() >= context_.settings.background_requests && !context_.survivors.with_lost_locks().empty() &&
           (awaited_.empty() ||
            std::ranges::any_of(awaited_, [](std::uint32_t process) { return is_dying(process, process); }));
  return context_.filesystem->volume().withdrawn && context_.caches.is_dropping_all();
}

Task<void> WaitingRequests::watch() {
  while (!waiting_.empty()) {
    co_await context_.executor.sleep_for(kBetweenLooks);
    if (waiting_.empty()) break;
    const Time now = context_.executor.now();
    kernel_busy_since_ = may_block_next_incarnation() ? std::optional(kernel_busy_since_.value_or(now)) : std::nullopt;
    const bool slots_are_full = waiting_.size() >= context_.settings.background_requests;
    waiting_.remove_if([this, now, slots_are_full](const Waiting& waiting) {
      if (now <= deadline(waiting, slots_are_full) && !is_in_vain(waiting)) return false;
      if (survives(waiting.inode) && !waiting.file)
        context_.log.warning("inode {}: a {} request cannot wait any longer, and fails with EIO", waiting.inode.value,
                             protocol::opcode_name(waiting.request.header().opcode));
      context_.channel.answer(waiting.request, EIO, {}, true);
      return true;
    });
  }
  kernel_busy_since_.reset();
}

}  // namespace corral
