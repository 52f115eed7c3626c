#include "fs/fuse/dispatcher.h"

#include <algorithm>

#include <linux/capability.h>

#include "fs/fuse/requests/durability.h"

namespace corral {

namespace {
/// The open file that a request is about, if it names one. Where there is one it comes first in the arguments, but for
/// attributes, which may be asked of both.
std::optional<std::uint64_t> handle_of(const Request& request) {
  switch (request.header().opcode) {
    case FUSE_GETATTR: {
      const auto& in = request.fixed<fuse_getattr_in>();
      return (in.getattr_flags & FUSE_GETATTR_FH) != 0 ? std::optional(in.fh) : std::nullopt;
    }
    case FUSE_SETATTR: {
      const auto& in = request.fixed<fuse_setattr_in>();
      return (in.valid & FATTR_FH) != 0 ? std::optional(in.fh) : std::nullopt;
    }
    case FUSE_READDIR:
    case FUSE_READDIRPLUS:
    case FUSE_RELEASE:
    case FUSE_RELEASEDIR:
    case FUSE_READ:
    case FUSE_WRITE:
    case FUSE_FSYNC:
    case FUSE_FSYNCDIR:
    case FUSE_FALLOCATE:
    case FUSE_LSEEK:
    case FUSE_IOCTL:
    case FUSE_COPY_FILE_RANGE:
    case FUSE_GETLK:
    case FUSE_SETLK:
    case FUSE_SETLKW:
    case FUSE_FLUSH:
      return request.fixed<std::uint64_t>();
    default:
      return std::nullopt;
  }
}

/// The inodes that a request names. The second is the first if there is only one.
std::array<std::uint64_t, 2> nodes_of(const Request& request) {
  const std::uint32_t opcode = request.header().opcode;
  const std::uint64_t first = request.header().nodeid;
  if (opcode == FUSE_COPY_FILE_RANGE) return {first, request.fixed<fuse_copy_file_range_in>().nodeid_out};
  const bool has_second = opcode == FUSE_RENAME || opcode == FUSE_RENAME2 || opcode == FUSE_LINK;
  return {first, has_second ? request.fixed<std::uint64_t>() : first};
}
}  // namespace

Dispatcher::Dispatcher(RequestContext& context, RequestHandlers& handlers)
    : context_(context),
      handlers_(handlers),
      running_(context.executor, context.control,
               [&context](std::uint32_t thread) {
                 LostWriters& writers = context.losses.writers();
                 if (const auto caller = writers.empty() ? std::nullopt : identify_process(thread))
                   writers.jobs().note_killed(*caller);
               }),
      waiting_(context),
      latencies_(context.executor.clock()),
      serving_(context.filesystem != nullptr),
      held_settled_(context.executor),
      tasks_(context.executor) {
  if (!context_.caches.shared()) return;
  context_.channel.judge = [this] { return judge_answer(); };
  context_.channel.on_failure = [this](const fuse_in_header& request, std::span<const std::byte> arguments, int error) {
    handlers_.note_failure(request, arguments);
    return context_.disconnected || has_incarnation() ? error : handlers_.note_loss(request, arguments, error);
  };
  context_.channel.on_held = [this] {
    if (!std::exchange(settling_, true)) tasks_.spawn(settle_held_answers());
  };
}

void Dispatcher::begin_serving() {
  CHECK_INVARIANT(!serving_ && context_.filesystem != nullptr);
  serving_ = true;
  for (Message& request : waiting_.take_all())
    serve(request_of(std::move(request)));
}

void Dispatcher::interrupt(std::uint64_t unique) {
  if (context_.locks.served()) context_.locks.interrupt(unique);
  running_.signalled(unique);
  waiting_.interrupt(unique);
}

std::string Dispatcher::describe_unfinished() const {
  if (tasks_.running() == 0 && waiting_.empty() && !settling_) return {};
  const std::vector<RunningRequests::Waiting> blocked = running_.waiting({});
  if (blocked.empty()) return "requests are still running";
  return fmt::format("process {} is waiting for {}", blocked.front().thread, blocked.front().what);
}

bool Dispatcher::is_lost(const Request& request, std::uint64_t handle) const {
  if (request.header().opcode == FUSE_READDIR || request.header().opcode == FUSE_FSYNCDIR)
    return !context_.handles.is_valid_for_directory(handle);
  return context_.is_lost(context_.inode_of(request), handle);
}

/// With any audit rule loaded, each path lookup reads security.capability of the inode that it finds, even for O_PATH
/// or AT_STATX_DONT_SYNC, and ignores a failure (audit_copy_inode() in kernel/auditsc.c). Only exec(2) sends the same
/// request (get_vfs_caps_from_disk()). Scans of /proc and umount(8) must not wait for a rejoin or for a lease.
bool Dispatcher::is_audit_that_would_wait(const Request& request) const {
  if (request.fixed<fuse_getxattr_in>().size != XATTR_CAPS_SZ ||
      request.name(sizeof(fuse_getxattr_in)) != "security.capability" || !context_.caches.shared())
    return false;
  if (!has_incarnation() || context_.control.is_in_this_process(request.header().pid)) return true;
  const bool is_directory =
      request.header().nodeid == FUSE_ROOT_ID || context_.caches.is_directory(context_.inode_of(request));
  return is_directory && !context_.filesystem->glocks().lock_space().certain();
}

/// Replies to what the kernel, an LSM or audit adds to the server's own calls. These replies need no glock, no lease
/// and no incarnation, so they cannot wait for the operation that has made the call.
bool Dispatcher::reply_at_once(Request& request, std::optional<std::uint64_t> handle) {
  const std::uint32_t opcode = request.header().opcode;
  if (handle == FileHandles::kOwn && (opcode == FUSE_RELEASE || opcode == FUSE_FLUSH)) {
    request.regardless();
    request.succeed();
  } else if (handle == FileHandles::kOwn && opcode == FUSE_READ) {
    // Neither a probe nor IMA may fill a page.
    request.fail(EIO);
  } else if (opcode == FUSE_GETXATTR && (context_.is_own(request) || is_audit_that_would_wait(request))) {
    // The kernel caches no ACL after this error, and then lets root's capabilities decide (generic_permission()).
    request.fail(EACCES);
  } else {
    return false;
  }
  return true;
}

void Dispatcher::serve(Request request) {
  const std::optional<std::uint64_t> handle = handle_of(request);
  if (reply_at_once(request, handle)) return;
  if (request.header().opcode == FUSE_FLUSH) waiting_.flush(request);
  if (handle && is_lost(request, *handle)) return refuse(std::move(request));
  for (const std::uint64_t node : nodes_of(request))
    if (!context_.numbers.is_current(node)) return context_.refuse(request, Error(ESTALE));
  if (waiting_.may_wait(request)) return tasks_.spawn(run_or_wait(std::move(request).take_message()));
  if (!serving_ && waiting_.waits_for_restart(request)) return waiting_.add(std::move(request).take_message());
  if (!serving_) return refuse(std::move(request));
  const bool has_process = request.header().pid != 0;
  if (has_process)
    tasks_.spawn(run(std::move(request)));
  else
    tasks_.spawn(run_for_kernel(std::move(request)));
}

void Dispatcher::refuse(Request request) {
  if (!serving_ && !context_.locks.held().empty()) {
    context_.locks.note_letting_go(request, context_.inode_of(request));
    if (context_.survivors.with_lost_locks().empty() && on_lost_locks_gone) on_lost_locks_gone();
  }
  handlers_.refuse(std::move(request), serving_);
}

Task<void> Dispatcher::run_or_wait(Message request) {
  if (serving_) {
    context_.channel.withhold_failure(request.header().unique);
    co_await run(request_of(request.lend()));
    if (!context_.channel.stop_withholding(request.header().unique)) co_return;
  }
  waiting_.add(std::move(request));
}

Task<void> Dispatcher::run(Request request) {
  const std::uint64_t unique = request.header().unique;
  const std::uint32_t thread = request.header().pid;
  const bool is_of_server = context_.is_own(request);
  const bool is_own = request.header().opcode == FUSE_GETATTR && is_of_server;
  if (is_own) context_.control.note_own_request(thread, true);
  RunningRequests::Running running(running_, request.message());
  std::optional<Activity::Tracked> tracked;
  if (!is_of_server) tracked.emplace(context_.activity, request, context_.inode_of(request), running.token());
  const bool is_change = changed_node(request.message()) != 0;
  co_await execute(std::move(request));
  // Even if it has found nothing to do, the caches count on the kernel's getting this reply.
  if (is_change) CancellationToken::begin_to_change();
  while (context_.channel.holds(unique)) {
    const WaitScope waiting(WaitKind::locks);
    if (CancellationToken::is_cancelled())
      context_.channel.cancel_held(unique);
    else
      co_await held_settled_.wait_interruptibly();
  }
  if (is_own) context_.control.note_own_request(thread, false);
}

/// No process waits for the request, so its token is never cancelled. It only measures the waits.
Task<void> Dispatcher::run_for_kernel(Request request) {
  CancellationToken token(context_.executor);
  const CancellationScope scope(token);
  const Activity::Tracked tracked(context_.activity, request, context_.inode_of(request), token);
  co_await execute(std::move(request));
}

/// True for an inode of a lost incarnation that may be gone. An open file was verified when it was opened or survived.
bool Dispatcher::is_unverified(std::uint64_t node) const {
  InodeTable& inodes = context_.filesystem->inodes();
  const InodeRef known = node != FUSE_ROOT_ID ? inodes.find(context_.numbers.to_inode(node)) : nullptr;
  return known != nullptr && known->lookups != 0 && known->opens == 0 && !inodes.is_certain(*known);
}

/// A handler names inodes by their numbers, also after a wait or after its reply. The holds keep them from being freed.
/// An inode without one is unknown, which is for the handler to judge: a LOOKUP by file handle names such inodes.
Task<void> Dispatcher::execute(Request request) {
  const BackgroundRequests::Running listed(background_, request);
  KernelInodes& inodes = context_.operations().inodes;
  const std::array<std::uint64_t, 2> nodes = nodes_of(request);
  const bool verifies = context_.rejoins != 0 && serving_ && request.header().opcode != FUSE_RELEASEDIR &&
                        std::ranges::any_of(nodes, std::bind_front(&Dispatcher::is_unverified, this)) &&
                        !context_.is_own(request);
  std::array<Result<InodeHold>, 2> holds{inodes.hold(context_.numbers.to_inode(nodes[0])), InodeHold()};
  const std::size_t count = nodes[1] != nodes[0] ? 2 : 1;
  if (count == 2) holds[1] = inodes.hold(context_.numbers.to_inode(nodes[1]));
  // Verifying pins them against the other nodes.
  for (std::size_t i = 0; verifies && i < count; ++i) {
    const Result<InodeRef> found = holds[i] ? co_await inodes.verify(*holds[i]) : std::unexpected(holds[i].error());
    if (!found) co_return context_.refuse(request, found.error());
    if (!context_.numbers.is_current(nodes[i])) co_return context_.refuse(request, Error(ESTALE));
  }
  co_await handlers_.run(std::move(request));
}

/// Request::answer() has just read the clock.
Channel::Verdict Dispatcher::judge_answer() const {
  // After a withdraw, changes are no longer recorded as unsynced.
  if (!has_incarnation()) return Channel::Verdict::refuse;
  return context_.filesystem->glocks().lock_space().was_certain() ? Channel::Verdict::give : Channel::Verdict::hold;
}

Task<void> Dispatcher::settle_held_answers() {
  const bool certain = co_await context_.filesystem->glocks().lock_space().wait_until_certain();
  settling_ = false;
  settle_held(certain && serving_ ? 0 : EIO);
}

void Dispatcher::settle_held(int error) {
  context_.channel.settle_held(error);
  held_settled_.notify_all();
}

}  // namespace corral
