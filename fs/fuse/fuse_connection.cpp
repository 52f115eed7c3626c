#include "fs/fuse/fuse_connection.h"

#include <nlohmann/json.hpp>

#include "fs/fuse/kernel/handshake.h"
#include "fs/fuse/kernel/linux_control.h"
#include "fs/fuse/state/saved_front.h"

namespace corral {

namespace {
/// Requests taken per turn of the loop, so that others get their turn.
constexpr int kRequestsPerTurn = 16;

bool asks_for_statistics(const Request& request) {
  return request.header().nodeid == FUSE_ROOT_ID &&
         request.name(sizeof(fuse_getxattr_in)) == FuseConnection::kStatisticsName;
}
}  // namespace

FuseConnection::FuseConnection(RequestContext& context, RequestHandlers& handlers, Dispatcher& dispatcher)
    : context_(context),
      handlers_(handlers),
      dispatcher_(dispatcher),
      changed_(context.executor),
      throttle_(context.executor, context.channel.buffers()),
      throttled_(context.executor) {
  context_.caches.context().receive_requests = [this] { return receive_queued(); };
  context_.caches.context().pass_background_queue = [this] { return markers_.pass_queue(); };
  context_.locks.on_suspended = [this](Message request) {
    suspended_.push_back(std::move(request));
    if (!paused_) serve_suspended();
  };
}

Result<> FuseConnection::start() {
  TRY(watch_, context_.channel.kernel().watch([this] { return drain(); }));
  serve_suspended();
  return {};
}

/// They come before the next request is read, which may be their INTERRUPT.
void FuseConnection::serve_suspended() {
  for (Message& request : std::exchange(suspended_, {}))
    dispatcher_.serve(dispatcher_.request_of(std::move(request)));
}

Task<Result<>> FuseConnection::ready() {
  while (!agreed_)
    co_await changed_.wait();
  co_return *agreed_;
}

Task<Result<>> FuseConnection::prepare_to_reach_mount(const SuperblockName& name) {
  CHECK_INVARIANT(!agreed_);
  const Result<> possible = co_await dynamic_cast<LinuxControl&>(context_.control).may_reach_mount(name);
  may_reach_mount_ = possible.has_value();
  co_return possible;
}

Task<Result<>> FuseConnection::reach_mount(const SuperblockName& name) {
  const Result<> reached = co_await dynamic_cast<LinuxControl&>(context_.control).reach_mount(name);
  may_reach_mount_ = reached.has_value();
  choose_tracking();
  co_return reached;
}

/// Tracking can end at any time, but it cannot begin once the kernel has been told a size.
void FuseConnection::choose_tracking() {
  context_.caches.context().tracks_files =
      context_.caches.shared() || (may_reach_mount_ && (context_.agreed & FUSE_WRITEBACK_CACHE) == 0);
}

bool FuseConnection::has_unsafe_mappings() const {
  return context_.caches.shared() && context_.caches.context().maps_direct_handles && !context_.control.reaches_mount();
}

void FuseConnection::disconnect() {
  if (context_.disconnected) return;
  context_.disconnected = true;
  // After a lazy unmount the kernel keeps its dentries, and this node is about to release its locks.
  if (!destroy_) context_.caches.leases().revoke_all();
  watch_.reset();
  context_.locks.end();
  context_.control.stop();
  context_.caches.cut_off();
  context_.caches.context().spawn(context_.caches.close_descriptors());
  if (!agreed_) agreed_ = fail(ENOTCONN, "the kernel ended the mount before it was ready");
  changed_.notify_all();
}

bool FuseConnection::release_superblock() {
  if (context_.disconnected) return false;
  if (!context_.control.holds_superblock()) return true;
  context_.caches.context().spawn(context_.caches.close_descriptors());
  return false;
}

Task<void> FuseConnection::ended() {
  while (!context_.disconnected)
    co_await changed_.wait();
  co_await dispatcher_.tasks().join();
  co_await slots_.join();
  for (const Message& request : dispatcher_.waiting_requests().take_all())
    context_.channel.answer(request, EIO, {}, true);
  co_await context_.caches.stop();
  if (context_.filesystem == nullptr) co_return;
  context_.filesystem->stop_watching();
  context_.filesystem->inodes().on_replaced = nullptr;
}

void FuseConnection::finish() {
  CHECK_INVARIANT(context_.disconnected && dispatcher_.running() == 0);
  if (destroy_) {
    destroy_->regardless();
    destroy_->succeed();
  }
  destroy_.reset();
  context_.channel.close();
}

EventLoop::Drained FuseConnection::drain() {
  for (int i = 0; i < kRequestsPerTurn; ++i) {
    if (!throttle_.admits()) {
      watch_.reset();
      throttled_.spawn(resume_when_admitted());
      return EventLoop::Drained::all;
    }
    std::optional<Message> message;
    switch (context_.channel.receive(message)) {
      case Channel::Received::message:
        dispatch(*std::move(message));
        if (context_.disconnected) return EventLoop::Drained::all;
        break;
      case Channel::Received::nothing:
        return EventLoop::Drained::all;
      case Channel::Received::ended:
        disconnect();
        return EventLoop::Drained::all;
    }
  }
  return EventLoop::Drained::more;
}

Task<void> FuseConnection::resume_when_admitted() {
  co_await throttle_.wait_until_admitted();
  resume();
}

void FuseConnection::resume() {
  if (paused_ || context_.disconnected || watch_) return;
  if (const Result<> started = start(); !started) {
    context_.log.error("cannot read the kernel's requests: {}", started.error().describe());
    disconnect();
  }
}

/// No reply is given until the queue is empty. Otherwise busy clients could refill it without end, and the event loop
/// would serve neither the other nodes nor the heartbeat.
bool FuseConnection::receive_queued() {
  serve_suspended();
  for (std::optional<Message> message; !context_.disconnected;) {
    const Channel::Received received = context_.channel.receive(message);
    if (received == Channel::Received::ended) disconnect();
    if (received != Channel::Received::message) break;
    received_.push_back(*std::exchange(message, std::nullopt));
  }
  std::size_t background = dispatcher_.background_requests().size();
  for (const Message& message : received_)
    background += is_background(message.header().opcode) ? 1 : 0;
  // A request may call this function again.
  while (!received_.empty()) {
    Message message = std::move(received_.front());
    received_.pop_front();
    if (!context_.disconnected) dispatch(std::move(message));
  }
  return background < context_.settings.background_requests;
}

void FuseConnection::dispatch(Message message) {
  const std::uint32_t opcode = message.header().opcode;
  context_.caches.context().gaps.note(message.header());
  if (opcode < context_.counters.requests.size()) ++context_.counters.requests[opcode];
  if (opcode == FUSE_FORGET || opcode == FUSE_BATCH_FORGET)
    return context_.references.forget(context_.filesystem, message);
  if (!is_background(opcode)) {
    // An LSM reads the label of a new dentry before the kernel sets its timeout (d_splice_alias() in fuse_lookup()).
    if (opcode != FUSE_GETXATTR) context_.caches.leases().heard_from(message.header().pid);
    context_.caches.links().heard_from(message.header().pid);
  }
  Request request = dispatcher_.request_of(std::move(message));
  const bool needs_handler = opcode != FUSE_INIT && opcode != FUSE_DESTROY && opcode != FUSE_INTERRUPT;
  if (needs_handler && !handlers_.knows(opcode)) return request.fail(ENOSYS);
  if (!agreed_ && opcode != FUSE_INIT) return request.fail(EIO);
  if (!is_well_formed(request.message())) {
    context_.log.error("malformed {} request of {} bytes from the kernel", protocol::opcode_name(opcode),
                       request.header().len);
    return request.fail(EIO);
  }
  if (opcode == FUSE_INIT) {
    initialize(std::move(request));
  } else if (opcode == FUSE_DESTROY) {
    destroy_.emplace(std::move(request));
    disconnect();
  } else if (opcode == FUSE_INTERRUPT) {
    dispatcher_.interrupt(request.fixed<fuse_interrupt_in>().unique);
    request.succeed();
  } else if (opcode == FUSE_GETXATTR && asks_for_statistics(request)) {
    answer_statistics(std::move(request));
  } else if (request.header().nodeid == QueueMarkers::kNode) {
    markers_.serve(std::move(request));
  } else {
    dispatcher_.serve(std::move(request));
    if (is_background(opcode)) slots_.note_arrival();
  }
}

bool FuseConnection::is_well_formed(const Message& message) const {
  switch (message.header().opcode) {
    case FUSE_INIT:
      return message.arguments().size() >= kShortInitBytes;
    case FUSE_INTERRUPT:
      return message.arguments().size() >= sizeof(fuse_interrupt_in);
    case FUSE_DESTROY:
      return true;
    default:
      return handlers_.is_well_formed(message);
  }
}

void FuseConnection::initialize(Request request) {
  std::uint64_t wanted = wanted_flags(context_.settings, context_.caches.shared(), context_.locks.served());
  if (!may_reach_mount_) wanted &= ~protocol::kDirectIoAllowMmap;
  const Result<Agreement> agreement = agree(request.arguments(), wanted, context_.settings.background_requests);
  if (agreement) {
    take_agreement(agreement->minor, agreement->flags);
    request.succeed_with(agreement->answer);
  } else {
    agreed_ = std::unexpected(agreement.error());
    request.fail(EPROTO);
  }
  changed_.notify_all();
}

void FuseConnection::take_agreement(std::uint32_t minor, std::uint64_t flags) {
  context_.minor = minor;
  context_.agreed = flags;
  handlers_.adapt_to_protocol();
  choose_tracking();
  context_.caches.context().sees_every_close = (flags & FUSE_POSIX_LOCKS) != 0 || minor < protocol::kMinorOfNoFlush;
  context_.caches.context().recent_kernel = minor >= protocol::kMinorOfPrune && context_.settings.trusts_version;
  context_.caches.context().notification_locks = context_.settings.notification_locks;
  context_.caches.context().grants_leases = context_.settings.grants_leases && context_.caches.shared();
  context_.caches.context().expires_entries =
      (flags & protocol::kHasExpireOnly) != 0 && context_.settings.notification_locks;
  context_.caches.context().locks_eof_page = context_.settings.locks_eof_page;
  context_.caches.context().maps_direct_handles = (flags & protocol::kDirectIoAllowMmap) != 0;
  context_.caches.context().has_parallel_writes =
      minor >= protocol::kMinorOfLinux612 && context_.caches.context().maps_direct_handles;
  agreed_ = Result<>{};
}

void FuseConnection::answer_statistics(Request request) {
  // Reading the counters is not counted as a request.
  --context_.counters.requests[FUSE_GETXATTR];
  const std::string text = statistics();
  const std::uint32_t size = request.fixed<fuse_getxattr_in>().size;
  if (size != 0 && size < text.size()) return request.fail(ERANGE);
  request.regardless();
  context_.reply_bytes(request, size, std::as_bytes(std::span(text)));
}

std::string FuseConnection::statistics() const {
  auto requests = nlohmann::ordered_json::object();
  for (std::uint32_t opcode = 0; opcode < protocol::kOpcodes; ++opcode) {
    if (context_.counters.requests[opcode] == 0) continue;
    const char* name = protocol::opcode_name(opcode);
    requests[name != nullptr ? name : std::to_string(opcode)] = context_.counters.requests[opcode];
  }
  const nlohmann::ordered_json all{{"requests", requests},
                                   {"errors", context_.counters.errors},
                                   {"bytes_read", context_.counters.bytes_read},
                                   {"bytes_written", context_.counters.bytes_written},
                                   {"answered_by_threads", context_.counters.answered_by_threads},
                                   {"running", dispatcher_.running()},
                                   {"read_only", context_.volume.read_only},
                                   {"serving", dispatcher_.is_serving()},
                                   {"life", context_.rejoins}};
  return all.dump();
}

void FuseConnection::set_paused(bool paused) {
  if (std::exchange(paused_, paused) == paused || context_.disconnected) return;
  if (!paused) return resume();
  watch_.reset();
  released_for_pause_ = false;
  context_.locks.suspend_waits();
}

std::string FuseConnection::obstacle_to_handover() {
  if (context_.disconnected || !dispatcher_.is_serving()) return "the mount is not serving";
  if (std::string unfinished = dispatcher_.describe_unfinished(); !unfinished.empty()) return unfinished;
  if (!slots_.is_idle() || !stand_in_sync_.is_idle()) return "requests are still running";
  // If exec(2) closed the last reference to the superblock, it would wait for a reply to DESTROY.
  if (context_.caches.is_idle() && !std::exchange(released_for_pause_, true))
    context_.caches.context().spawn(context_.caches.close_descriptors());
  return context_.caches.is_idle() ? "" : "the kernel's caches are being invalidated";
}

SavedConnection FuseConnection::agreement() const {
  return {.volume = context_.volume,
          .minor = context_.minor,
          .flags = context_.agreed,
          .reaches_mount = context_.control.reaches_mount()};
}

Result<> FuseConnection::adopt(const SavedConnection& connection, const SuperblockName& name) {
  may_reach_mount_ = connection.reaches_mount;
  take_agreement(connection.minor, connection.flags);
  slots_.distrust_limit();
  if (!connection.reaches_mount) return {};
  return dynamic_cast<LinuxControl&>(context_.control).reach_mount_again(name);
}

void FuseConnection::save(SavedFront& saved) {
  CHECK_INVARIANT(paused_ && obstacle_to_handover().empty());
  for (const Message& request : suspended_)
    saved.lock_requests.emplace_back(request.bytes());
}

void FuseConnection::restore(const SavedFront& saved) {
  CHECK_INVARIANT(!watch_);
  for (const std::string& request : saved.lock_requests)
    suspended_.push_back(Message::of(request));
}

}  // namespace corral
