#include "fuse/front.h"

#include <algorithm>
#include <cstring>

#include <nlohmann/json.hpp>

#include "fuse/kernel/handshake.h"
#include "fuse/kernel/linux_control.h"

namespace corral {

namespace {
/// Requests taken per turn of the loop, so that others get their turn.
constexpr int kRequestsPerTurn = 16;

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
  const bool has_second = opcode == FUSE_RENAME || opcode == FUSE_RENAME2 || opcode == FUSE_LINK;
  return {request.header().nodeid, has_second ? request.fixed<std::uint64_t>() : request.header().nodeid};
}

/// The kernel may send such a request long after its thread has queued it.
bool is_background(std::uint32_t opcode) {
  return opcode == FUSE_READ || opcode == FUSE_WRITE || opcode == FUSE_RELEASE || opcode == FUSE_RELEASEDIR;
}

bool asks_for_statistics(const Request& request) {
  return request.header().nodeid == FUSE_ROOT_ID && request.name(sizeof(fuse_getxattr_in)) == Front::kStatisticsName;
}

/// Calls a member function of Front or of one of its request handlers.
template <auto kFunction>
Task<void> call(Front& front, Request request) {
  return (front.*kFunction)(std::move(request));
}
template <auto kPart, auto kFunction>
Task<void> call(Front& front, Request request) {
  return ((front.*kPart).*kFunction)(std::move(request));
}
}  // namespace

std::array<Front::Handler, protocol::kOpcodes> Front::make_handlers() {
  std::array<Handler, protocol::kOpcodes> handlers{};
  auto set = [&handlers](std::uint32_t opcode, auto run, std::size_t fixed_bytes, unsigned names) {
    handlers[opcode] = {run, fixed_bytes, names};
  };
  set(FUSE_INIT, call<&Front::initialize>, kShortInitBytes, 0);
  set(FUSE_DESTROY, call<&Front::destroy>, 0, 0);
  set(FUSE_INTERRUPT, call<&Front::interrupt>, sizeof(fuse_interrupt_in), 0);
  set(FUSE_LOOKUP, call<&Front::names_, &NameRequests::lookup>, 0, 1);
  set(FUSE_MKNOD, call<&Front::names_, &NameRequests::make_node>, sizeof(fuse_mknod_in), 1);
  set(FUSE_MKDIR, call<&Front::names_, &NameRequests::make_directory>, sizeof(fuse_mkdir_in), 1);
  set(FUSE_SYMLINK, call<&Front::names_, &NameRequests::make_symlink>, 0, 2);
  set(FUSE_LINK, call<&Front::names_, &NameRequests::make_link>, sizeof(fuse_link_in), 1);
  set(FUSE_CREATE, call<&Front::names_, &NameRequests::create>, sizeof(fuse_create_in), 1);
  set(protocol::kTmpfile, call<&Front::names_, &NameRequests::create_unnamed>, sizeof(fuse_create_in), 1);
  set(FUSE_UNLINK, call<&Front::names_, &NameRequests::unlink>, 0, 1);
  set(FUSE_RMDIR, call<&Front::names_, &NameRequests::remove_directory>, 0, 1);
  set(FUSE_RENAME, call<&Front::names_, &NameRequests::rename>, sizeof(fuse_rename_in), 2);
  set(FUSE_RENAME2, call<&Front::names_, &NameRequests::rename_with_flags>, sizeof(fuse_rename2_in), 2);
  set(FUSE_READLINK, call<&Front::names_, &NameRequests::read_link>, 0, 0);
  set(FUSE_READDIR, call<&Front::names_, &NameRequests::list>, sizeof(fuse_read_in), 0);
  set(FUSE_READDIRPLUS, call<&Front::names_, &NameRequests::list_plus>, sizeof(fuse_read_in), 0);
  set(FUSE_GETATTR, call<&Front::attributes_, &AttributeRequests::get_attributes>, sizeof(fuse_getattr_in), 0);
  set(FUSE_SETATTR, call<&Front::attributes_, &AttributeRequests::set_attributes>, sizeof(fuse_setattr_in), 0);
  set(FUSE_GETXATTR, call<&Front::attributes_, &AttributeRequests::get_xattr>, sizeof(fuse_getxattr_in), 1);
  set(FUSE_LISTXATTR, call<&Front::attributes_, &AttributeRequests::list_xattr>, sizeof(fuse_getxattr_in), 0);
  set(FUSE_SETXATTR, call<&Front::attributes_, &AttributeRequests::set_xattr>, sizeof(fuse_setxattr_in), 1);
  set(FUSE_REMOVEXATTR, call<&Front::attributes_, &AttributeRequests::remove_xattr>, 0, 1);
  set(FUSE_IOCTL, call<&Front::attributes_, &AttributeRequests::control>, sizeof(fuse_ioctl_in), 0);
  set(FUSE_STATFS, call<&Front::attributes_, &AttributeRequests::get_volume_figures>, 0, 0);
  set(FUSE_OPEN, call<&Front::files_, &FileRequests::open>, sizeof(fuse_open_in), 0);
  set(FUSE_RELEASE, call<&Front::files_, &FileRequests::release>, sizeof(fuse_release_in), 0);
  set(FUSE_OPENDIR, call<&Front::files_, &FileRequests::open_directory>, sizeof(fuse_open_in), 0);
  set(FUSE_RELEASEDIR, call<&Front::files_, &FileRequests::release_directory>, sizeof(fuse_release_in), 0);
  set(FUSE_READ, call<&Front::files_, &FileRequests::read>, sizeof(fuse_read_in), 0);
  set(FUSE_WRITE, call<&Front::files_, &FileRequests::write>, sizeof(fuse_write_in), 0);
  set(FUSE_FSYNC, call<&Front::syncs_, &SyncRequests::fsync>, sizeof(fuse_fsync_in), 0);
  set(FUSE_FSYNCDIR, call<&Front::syncs_, &SyncRequests::fsync>, sizeof(fuse_fsync_in), 0);
  set(FUSE_SYNCFS, call<&Front::syncs_, &SyncRequests::sync_all>, 0, 0);
  set(FUSE_FALLOCATE, call<&Front::files_, &FileRequests::allocate>, sizeof(fuse_fallocate_in), 0);
  set(FUSE_LSEEK, call<&Front::files_, &FileRequests::seek>, sizeof(fuse_lseek_in), 0);
  set(FUSE_COPY_FILE_RANGE, call<&Front::files_, &FileRequests::copy_range>, sizeof(fuse_copy_file_range_in), 0);
  set(FUSE_GETLK, call<&Front::files_, &FileRequests::test_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_SETLK, call<&Front::files_, &FileRequests::set_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_SETLKW, call<&Front::files_, &FileRequests::wait_for_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_FLUSH, call<&Front::files_, &FileRequests::flush>, sizeof(fuse_flush_in), 0);
  // The others get ENOSYS, which tells the kernel never to ask again. It is the right answer to STATX (there is no
  // birth time, so the kernel answers from cached attributes), ACCESS, POLL and BMAP.
  return handlers;
}

Front::Front(EventLoop& loop, FileDescriptor device, Filesystem& filesystem, FrontSettings settings, Logger log)
    : Front(loop, std::make_shared<const FuseDevice>(loop, std::move(device)), &filesystem, VolumeFacts::of(filesystem),
            settings, std::move(log)) {}

Front::Front(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device, Filesystem* filesystem,
             const VolumeFacts& volume, FrontSettings settings, Logger log)
    : Front(loop.executor(), device, std::make_unique<LinuxControl>(loop, device), filesystem, volume, settings,
            std::move(log)) {
  dynamic_cast<LinuxControl&>(*control_).observe_calls(
      [this](std::uint64_t node, bool begins) { context_.ledger.note_call(context_.numbers.to_inode(node), begins); });
}

Front::Front(Executor& executor, std::shared_ptr<const KernelEnd> kernel, std::unique_ptr<KernelControl> control,
             Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings, Logger log)
    : control_(std::move(control)),
      context_(executor, std::move(kernel), *control_, filesystem, volume, settings, std::move(log)),
      running_(executor, [this](std::uint64_t unique) { return let_process_go(unique); }),
      waiting_(context_),
      syncs_(context_),
      files_(context_, syncs_),
      names_(context_, files_),
      attributes_(context_, files_),
      volume_(volume),
      serving_(filesystem != nullptr),
      latencies_(executor.clock()),
      agreed_changed_(executor),
      held_settled_(executor),
      ended_changed_(executor),
      requests_(executor) {
  context_.channel.on_unwanted = [this](const Channel::Unwanted& answer) { take_back(answer); };
  context_.caches.context().max_background = settings.background_requests;
  context_.caches.context().receive_requests = [this] { return receive_queued(); };
  context_.locks.on_suspended = [this](Message request) {
    suspended_.push_back(std::move(request));
    if (!paused_) serve_suspended();
  };
  if (!context_.caches.shared()) return;
  context_.locks.on_granted = [this](BlockNo inode) { return files_.lock_granted(inode); };
  context_.channel.judge = [this] { return judge_answer(); };
  context_.channel.on_failure = std::bind_front(&Front::note_failure, this);
  if (settings.tracks_writers) context_.channel.on_success = std::bind_front(&SyncRequests::note_writer, &syncs_);
  context_.channel.on_held = [this] {
    if (!std::exchange(settling_, true)) requests_.spawn(settle_held_answers());
  };
}

Front::~Front() = default;

Result<> Front::start() {
  TRY(watch_, context_.channel.kernel().watch([this] { return drain(); }));
  serve_suspended();
  return {};
}

/// They come before the next request is read, which may be their INTERRUPT.
void Front::serve_suspended() {
  for (Message& request : std::exchange(suspended_, {}))
    serve(Request(context_.channel, std::move(request), latencies_));
}

Task<Result<>> Front::ready() {
  while (!agreed_)
    co_await agreed_changed_.wait();
  co_return *agreed_;
}

Task<Result<>> Front::reach_mount(std::string block_device) {
  return dynamic_cast<LinuxControl&>(*control_).reach_mount(std::move(block_device));
}

Task<Result<GlockHolder>> Front::own_data(BlockNo inode) {
  const GlockRef glock = context_.filesystem->glocks().get(GlockType::data, inode.value);
  co_return co_await glock->acquire(GlockMode::deferred);
}

Task<void> Front::drop_pages(BlockNo inode) {
  if (!context_.caches.is_known(inode)) co_return;
  const std::shared_ptr<CachedFile> file = context_.caches.file(inode);
  if ((context_.agreed & FUSE_WRITEBACK_CACHE) != 0) file->pages().note_cached(ByteRange{});
  co_await file->drop_pages();
}

Task<void> Front::ended() {
  while (!ended_)
    co_await ended_changed_.wait();
  co_await requests_.join();
  for (const Message& request : waiting_.take_all())
    context_.channel.answer(request, EIO, {}, true);
  co_await context_.caches.stop();
  if (context_.filesystem == nullptr) co_return;
  context_.filesystem->stop_watching();
  context_.filesystem->inodes().on_replaced = nullptr;
}

void Front::disconnect() {
  end();
}

void Front::finish() {
  CHECK_INVARIANT(ended_ && requests_.running() == 0);
  if (destroy_) {
    destroy_->regardless();
    destroy_->succeed();
  }
  destroy_.reset();
  context_.channel.close();
}

void Front::end() {
  if (ended_) return;
  ended_ = true;
  watch_.reset();
  context_.locks.end();
  control_->stop();
  context_.caches.cut_off();
  if (!agreed_) {
    agreed_ = fail(ENOTCONN, "the kernel ended the mount before it was ready");
    agreed_changed_.notify_all();
  }
  ended_changed_.notify_all();
}

EventLoop::Drained Front::drain() {
  for (int i = 0; i < kRequestsPerTurn; ++i) {
    std::optional<Message> message;
    switch (context_.channel.receive(message)) {
      case Channel::Received::message:
        dispatch(*std::move(message));
        if (ended_) return EventLoop::Drained::all;
        break;
      case Channel::Received::nothing:
        return EventLoop::Drained::all;
      case Channel::Received::ended:
        end();
        return EventLoop::Drained::all;
    }
  }
  return EventLoop::Drained::more;
}

/// No reply is given until the queue is empty. Otherwise busy clients could refill it without end, and the event loop
/// would serve neither the other nodes nor the heartbeat.
bool Front::receive_queued() {
  serve_suspended();
  for (std::optional<Message> message; !ended_;) {
    const Channel::Received received = context_.channel.receive(message);
    if (received == Channel::Received::ended) end();
    if (received != Channel::Received::message) break;
    received_.push_back(*std::exchange(message, std::nullopt));
  }
  const CacheContext& caches = context_.caches.context();
  std::size_t background = caches.transfers;
  for (const Message& message : received_)
    background += is_background(message.header().opcode) ? 1 : 0;
  // A request may call this function again.
  while (!received_.empty()) {
    Message message = std::move(received_.front());
    received_.pop_front();
    if (!ended_) dispatch(std::move(message));
  }
  return background < caches.max_background;
}

/// Request::answer() has just read the clock.
Channel::Verdict Front::judge_answer() const {
  // After a withdraw, changes are no longer recorded as unsynced.
  if (!serving_ || context_.filesystem->volume().withdrawn) return Channel::Verdict::refuse;
  return context_.filesystem->glocks().lock_space().was_certain() ? Channel::Verdict::give : Channel::Verdict::hold;
}

Task<void> Front::settle_held_answers() {
  const bool certain = co_await context_.filesystem->glocks().lock_space().wait_until_certain();
  settling_ = false;
  settle_held(certain && serving_ ? 0 : EIO);
}

void Front::settle_held(int error) {
  context_.channel.settle_held(error);
  held_settled_.notify_all();
}

Task<void> Front::withdraw() {
  serving_ = endangered_ = false;
  context_.filesystem->stop_watching();
  if (!context_.settings.files_survive) context_.survivors.give_up_all();
  context_.survivors.lose(context_.settings.files_survive);
  context_.handles.void_directories();
  // A pause ends with the loss, because the kernel cannot drop its pages without replies.
  set_paused(false);
  settle_held(EIO);
  context_.caches.cut_off();
  // What writes a page that is dropped must be answered meanwhile.
  co_await context_.caches.drop_all();
  co_await requests_.join();
  for (const BlockNo inode : context_.caches.open_files()) {
    const HandleCounts handles = context_.caches.file(inode)->handles();
    context_.lost_handles.lose(inode, handles.all, handles.writing != 0);
  }
  co_await context_.caches.detach();
  context_.losses.lose();
  context_.references.take_over(*context_.filesystem);
  context_.filesystem = nullptr;
}

Task<void> Front::withdraw_inherited() {
  if (context_.filesystem != nullptr) co_return co_await withdraw();
  for (const BlockNo inode : context_.caches.open_files())
    context_.lost_handles.lose(inode, context_.caches.file(inode)->handles().all,
                               !context_.survivors.is_only_read(inode));
  context_.survivors.lose(context_.settings.files_survive);
  context_.caches.cut_off();
  // Queued READs have locked their pages, which the invalidation must leave out.
  while (!context_.caches.context().receive_requests())
    co_await context_.executor.yield();
  co_await context_.caches.drop_all();
  co_await context_.caches.detach();
  context_.losses.lose();
}

Task<Result<>> Front::attach(Filesystem& filesystem, std::vector<std::string> mounted) {
  CHECK_INVARIANT(context_.filesystem == nullptr && filesystem.root() == volume_.root);
  if (!context_.lost_handles.any_undecided()) mounted.clear();
  const std::set<BlockNo> mounted_inodes = co_await inodes_at(filesystem, std::move(mounted));
  if (filesystem.volume().withdrawn) co_return fail(EIO, "{}", filesystem.volume().withdraw_reason);
  CO_TRY(const std::vector<InodeRef> survivors, co_await context_.survivors.take_back(filesystem));
  if (ended_) co_return fail(ECANCELED, "the mount was ended");
  // The kernel may have sent further write-back since the withdraw.
  context_.losses.lose();
  const std::set<BlockNo> obsolete = context_.lost_handles.decide(
      [this](BlockNo inode) { return context_.survivors.may_survive(inode); },
      [&](BlockNo inode) { return mounted_inodes.contains(inode) || mounted_inodes.contains(volume_.root); });
  for (const BlockNo inode : obsolete)
    context_.references.make_obsolete(inode);
  context_.caches.leases().revoke([&obsolete](BlockNo inode) { return obsolete.contains(inode); });
  std::vector<std::uint64_t> cached = context_.references.nodes();
  context_.use(filesystem);
  context_.caches.attach(filesystem);
  // Each stale inode that the kernel keeps may force an alias on a new one, whose NFS handles then work on no other
  // node.
  context_.caches.context().spawn(control_->prune_all(std::move(cached)));
  ++life_;
  context_.handles.begin_incarnation();
  for (const BlockNo inode : context_.survivors.resume(filesystem)) {
    for (const auto& [handle, flags] : context_.survivors.handles(inode))
      context_.caches.add_handle(inode)->count_handle(flags, FileHandles::is_direct(handle), 1);
    context_.caches.file(inode)->size().settle_in_background();
  }
  context_.ledger.drop_lost_handles(
      [this](BlockNo inode, std::uint64_t handle) { return context_.survivors.is_open(inode, handle); });
  serving_ = true;
  for (Message& request : waiting_.take_all())
    serve(Request(context_.channel, std::move(request), latencies_));
  co_return Result<>{};
}

void Front::set_endangered(bool endangered) {
  if (serving_ && !ended_ && !std::exchange(endangered_, endangered) && endangered)
    requests_.spawn(sync_while_endangered());
}

Task<void> Front::sync_while_endangered() {
  while (endangered_ && !ended_) {
    // Without a lease the writes would only wait.
    const bool may_write = context_.filesystem->glocks().lock_space().certain();
    if (may_write && context_.losses.any_unsynced() && !co_await context_.operations().sync()) co_return;
    co_await context_.executor.sleep_for(std::chrono::milliseconds(10));
  }
}

void Front::drop_kernel_caches() {
  if (serving_ && !std::exchange(dropping_caches_, true)) requests_.spawn(drop_caches_once());
}

Task<void> Front::drop_caches_once() {
  co_await context_.caches.drop_all();
  dropping_caches_ = false;
}

bool Front::Handler::fits(const Message& message) const {
  std::span<const std::byte> rest = message.arguments();
  if (rest.size() < fixed_bytes) return false;
  rest = rest.subspan(fixed_bytes);
  for (unsigned i = 0; i < names; ++i) {
    auto* end = static_cast<const std::byte*>(std::memchr(rest.data(), 0, rest.size()));
    if (end == nullptr) return false;
    rest = rest.subspan(static_cast<std::size_t>(end - rest.data()) + 1);
  }
  return true;
}

void Front::dispatch(Message message) {
  std::uint32_t opcode = message.header().opcode;
  if (opcode < context_.counters.requests.size()) ++context_.counters.requests[opcode];
  if (opcode == FUSE_FORGET || opcode == FUSE_BATCH_FORGET)
    return context_.references.forget(context_.filesystem, message);
  if (!is_background(opcode)) {
    context_.caches.leases().heard_from(message.header().pid);
    context_.caches.links().heard_from(message.header().pid);
  }
  Request request(context_.channel, std::move(message), latencies_);
  const Handler* handler = opcode < handlers_.size() ? &handlers_[opcode] : nullptr;
  if (handler == nullptr || handler->run == nullptr) return request.fail(ENOSYS);
  if (!agreed_ && opcode != FUSE_INIT) return request.fail(EIO);
  if (!handler->fits(request.message())) {
    context_.log.error("malformed {} request of {} bytes from the kernel", protocol::opcode_name(opcode),
                       request.header().len);
    return request.fail(EIO);
  }
  if (opcode == FUSE_GETXATTR && asks_for_statistics(request)) return answer_statistics(std::move(request));
  serve(std::move(request));
}

bool Front::is_lost(const Request& request, std::uint64_t handle) const {
  if (request.header().opcode == FUSE_READDIR || request.header().opcode == FUSE_FSYNCDIR)
    return !context_.handles.is_valid_for_directory(handle);
  return context_.is_lost(context_.inode_of(request), handle);
}

void Front::serve(Request request) {
  const std::uint32_t opcode = request.header().opcode;
  const Handler& handler = handlers_[opcode];
  const std::optional<std::uint64_t> handle = handle_of(request);
  if (handle == FileHandles::kOwn && (opcode == FUSE_RELEASE || opcode == FUSE_FLUSH)) {
    request.regardless();
    return request.succeed();
  }
  // Probing a page through this process's own mapping must not fill the page.
  if (handle == FileHandles::kOwn && opcode == FUSE_READ) return request.fail(EIO);
  if (handle && is_lost(request, *handle)) return refuse_to_serve(std::move(request));
  for (const std::uint64_t node : nodes_of(request))
    if (!context_.numbers.is_current(node)) return context_.refuse(request, Error(ESTALE));
  if (waiting_.may_wait(request)) return requests_.spawn(run_or_wait(handler, std::move(request).take_message()));
  const bool goes_on = opcode == FUSE_INIT || opcode == FUSE_DESTROY || opcode == FUSE_INTERRUPT;
  if (!serving_ && waiting_.waits_for_restart(request)) return waiting_.add(std::move(request).take_message());
  if (!serving_ && !goes_on) return refuse_to_serve(std::move(request));
  const bool has_process = request.header().pid != 0;
  if (has_process && !goes_on)
    requests_.spawn(run(handler, std::move(request)));
  else
    requests_.spawn(execute(handler, std::move(request)));
}

/// True for an inode of a lost incarnation that may be gone. An open file was verified when it was opened or survived.
bool Front::is_unverified(std::uint64_t node) const {
  InodeTable& inodes = context_.filesystem->inodes();
  const InodeRef known = node != FUSE_ROOT_ID ? inodes.find(context_.numbers.to_inode(node)) : nullptr;
  return known != nullptr && known->lookups != 0 && known->opens == 0 && !inodes.is_certain(*known);
}

Task<void> Front::execute(const Handler& handler, Request request) {
  const bool verifies = life_ != 0 && serving_ && request.header().opcode != FUSE_RELEASEDIR &&
                        std::ranges::any_of(nodes_of(request), std::bind_front(&Front::is_unverified, this)) &&
                        !context_.is_own(request);
  return verifies ? verify_and_execute(handler, std::move(request)) : handler.run(*this, std::move(request));
}

/// A handler names inodes by their addresses, and may wait before it locks them. Verifying pins them, so that their
/// blocks cannot get other inodes meanwhile.
Task<void> Front::verify_and_execute(const Handler& handler, Request request) {
  for (const std::uint64_t node : nodes_of(request)) {
    const Result<InodeRef> found = co_await context_.operations().inodes.find(context_.numbers.to_inode(node));
    if (!found) co_return context_.refuse(request, found.error());
    if (!context_.numbers.is_current(node)) co_return context_.refuse(request, Error(ESTALE));
  }
  co_await handler.run(*this, std::move(request));
}

/// Two requests lose more than their result when they fail because the incarnation is lost.
int Front::note_failure(const fuse_in_header& request, std::span<const std::byte> arguments, int error) {
  if (request.opcode != FUSE_LOOKUP && request.opcode != FUSE_WRITE) return error;
  if (ended_ || (serving_ && !context_.filesystem->volume().withdrawn)) return error;
  if (request.opcode == FUSE_WRITE) {
    fuse_write_in in{};
    std::memcpy(&in, arguments.data(), std::min(sizeof(in), arguments.size()));
    if ((in.write_flags & FUSE_WRITE_CACHE) == 0) return error;
    syncs_.lose_stores(context_.numbers.to_inode(request.nodeid), in.fh);
    context_.survivors.give_up(context_.numbers.to_inode(request.nodeid));
    return error;
  }
  // These names come from file handles, and revalidate no dentry.
  const std::string_view text(reinterpret_cast<const char*>(arguments.data()), arguments.size());
  if (const std::string_view name = text.substr(0, text.find('\0')); name == "." || name == "..") return error;
  // A caller that tries again gets EIO from the directory's permission check.
  context_.channel.invalidate_attributes(request.nodeid);
  return protocol::lookup_failure(minor_);
}

Task<void> Front::run_or_wait(const Handler& handler, Message request) {
  if (serving_) {
    context_.channel.withhold_failure(request.header().unique);
    co_await run(handler, Request(context_.channel, request.lend(), latencies_));
    if (!context_.channel.stop_withholding(request.header().unique)) co_return;
  }
  waiting_.add(std::move(request));
}

Task<void> Front::run(const Handler& handler, Request request) {
  const std::uint64_t unique = request.header().unique;
  RunningRequests::Running running(running_, request.message());
  co_await execute(handler, std::move(request));
  while (context_.channel.holds(unique)) {
    running.done();
    co_await held_settled_.wait();
  }
}

bool Front::let_process_go(std::uint64_t unique) {
  if (!context_.caches.release_caller(unique)) return false;
  context_.channel.release_caller(unique);
  held_settled_.notify_all();
  return true;
}

/// The kernel holds no reference from a reply that it never received. After EINTR it revalidates attributes and
/// dentries, because it cannot know what was done (fuse_do_setattr(), fuse_unlink(), fuse_rename_common() in
/// fs/fuse/dir.c). It keeps its cached pages.
void Front::take_back(const Channel::Unwanted& answer) {
  if (context_.filesystem == nullptr) return;
  const BlockNo inode = context_.numbers.to_inode(answer.request.nodeid);
  std::uint32_t flags = 0;
  std::memcpy(&flags, answer.arguments.data(), sizeof(flags));
  // The request may have changed a directory.
  if (context_.caches.listings().contains(inode)) context_.caches.repair(inode);
  switch (answer.request.opcode) {
    case FUSE_RENAME:
    case FUSE_RENAME2: {
      fuse_rename_in in{};
      std::memcpy(&in, answer.arguments.data(), sizeof(in));
      context_.caches.repair(context_.numbers.to_inode(in.newdir));
      break;
    }
    case FUSE_OPENDIR:
      files_.close_directory(inode, answer.part<fuse_open_out>().fh);
      break;
    case FUSE_CREATE:
    case protocol::kTmpfile:
      if (answer.error == 0)
        files_.close_file(context_.numbers.to_inode(answer.part<fuse_entry_out>().nodeid), flags,
                          answer.part<fuse_open_out>(sizeof(fuse_entry_out)).fh);
      [[fallthrough]];
    case FUSE_LOOKUP:
    case FUSE_MKNOD:
    case FUSE_MKDIR:
    case FUSE_SYMLINK:
    case FUSE_LINK:
      if (const std::uint64_t node = answer.part<fuse_entry_out>().nodeid; node != 0)
        context_.references.forget(context_.filesystem, node, 1);
      break;
    case FUSE_OPEN:
      if (const std::uint64_t handle = answer.part<fuse_open_out>().fh; handle != FileHandles::kOwn)
        files_.close_file(inode, flags, handle);
      break;
    case FUSE_WRITE:
    case FUSE_SETATTR:
    case FUSE_FALLOCATE:
      context_.caches.repair(inode);
      break;
    case FUSE_COPY_FILE_RANGE: {
      fuse_copy_file_range_in in{};
      std::memcpy(&in, answer.arguments.data(), sizeof(in));
      context_.caches.repair(context_.numbers.to_inode(in.nodeid_out));
      break;
    }
    default:
      break;
  }
}

/// There is no filesystem, or the file was opened in an earlier life, whose promises are void.
void Front::refuse_to_serve(Request request) {
  const std::uint32_t opcode = request.header().opcode;
  if (!serving_ && !context_.locks.held().empty()) {
    context_.locks.note_letting_go(request, context_.inode_of(request));
    if (files_locked_in_lost_life().empty() && on_lost_locks_gone) on_lost_locks_gone();
  }
  if (opcode == FUSE_RELEASE) {
    if (context_.numbers.is_current(request.header().nodeid))
      context_.lost_handles.released(context_.inode_of(request), serving_);
    syncs_.closed(request.fixed<fuse_release_in>().fh);
    context_.survivors.closed(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
    context_.ledger.note_closed(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
  }
  if (opcode == FUSE_RELEASEDIR)
    files_.close_directory(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
  // Stores to a mapping of the file are lost.
  if (opcode == FUSE_WRITE && !serving_) context_.survivors.give_up(context_.inode_of(request));
  const bool has_lost_nothing =
      opcode == FUSE_FLUSH && context_.survivors.is_open(context_.inode_of(request), request.fixed<fuse_flush_in>().fh);
  if (opcode == FUSE_RELEASE || opcode == FUSE_RELEASEDIR || has_lost_nothing) {
    request.regardless();
    return request.succeed();
  }
  if ((opcode == FUSE_FSYNC || opcode == FUSE_FSYNCDIR) && context_.numbers.is_current(request.header().nodeid))
    return syncs_.report_loss(request, request.fixed<fuse_fsync_in>().fh);
  ++context_.counters.errors;
  request.fail(EIO);
}

void Front::take_agreement(std::uint32_t minor, std::uint64_t flags) {
  minor_ = minor;
  context_.agreed = flags;
  handlers_[FUSE_SETXATTR].fixed_bytes = AttributeRequests::set_xattr_bytes(flags);
  // Linux 5.10 leaves i_size alone after a copy that extends the file (__fuse_copy_file_range()), and the next append
  // would overwrite the copy. Linux 6.1 raises it. ENOSYS makes the kernel copy by read and write.
  if (minor < protocol::kMinorOfLinux61 || !context_.settings.copies_ranges)
    handlers_[FUSE_COPY_FILE_RANGE].run = nullptr;
  context_.caches.context().recent_kernel = minor >= protocol::kMinorOfPrune && context_.settings.trusts_version;
  context_.caches.context().notification_locks = context_.settings.notification_locks;
  context_.caches.context().maps_direct_handles = (flags & protocol::kDirectIoAllowMmap) != 0;
  agreed_ = Result<>{};
}

Task<void> Front::initialize(Request request) {
  const std::uint64_t wanted = wanted_flags(context_.settings, context_.caches.shared(), context_.locks.served());
  const Result<Agreement> agreement = agree(request.arguments(), wanted, context_.settings.background_requests);
  if (agreement) {
    take_agreement(agreement->minor, agreement->flags);
    request.succeed_with(agreement->answer);
  } else {
    agreed_ = std::unexpected(agreement.error());
    request.fail(EPROTO);
  }
  agreed_changed_.notify_all();
  co_return;
}

Task<void> Front::destroy(Request request) {
  destroy_.emplace(std::move(request));
  end();
  co_return;
}

Task<void> Front::interrupt(Request request) {
  const std::uint64_t unique = request.fixed<fuse_interrupt_in>().unique;
  if (context_.locks.served()) context_.locks.interrupt(unique);
  running_.signalled(unique);
  waiting_.interrupt(unique);
  request.succeed();
  co_return;
}

void Front::answer_statistics(Request request) {
  // Reading the counters is not counted as a request.
  --context_.counters.requests[FUSE_GETXATTR];
  const std::string text = statistics();
  const std::uint32_t size = request.fixed<fuse_getxattr_in>().size;
  if (size != 0 && size < text.size()) return request.fail(ERANGE);
  request.regardless();
  context_.reply_bytes(request, size, std::as_bytes(std::span(text)));
}

std::string Front::statistics() const {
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
                                   {"running", requests_.running()},
                                   {"read_only", volume_.read_only},
                                   {"serving", serving_},
                                   {"life", life_}};
  return all.dump();
}

}  // namespace corral
