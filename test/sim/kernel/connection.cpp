#include "test/sim/kernel/connection.h"

#include <cerrno>

namespace corral::sim {

namespace {
/// The arguments that matter to a reader of the trace.
std::string summary_of(const Connection::Call& call) {
  const Connection::Reply arguments{.bytes = call.arguments};
  std::string text = fmt::format("{} of t{}", protocol::opcode_name(call.opcode), call.thread);
  if (call.opcode == FUSE_READ || call.opcode == FUSE_WRITE) {
    const auto in = arguments.as<fuse_write_in>();  // fuse_read_in has the same layout
    const bool direct = (in.write_flags & FUSE_WRITE_LOCKOWNER) != 0;
    const bool write_back = (in.write_flags & FUSE_WRITE_CACHE) != 0;
    text += fmt::format(" {}+{}{}", in.offset, in.size, direct ? " direct" : write_back ? " write-back" : "");
  }
  if (const auto in = arguments.as<fuse_setattr_in>(); call.opcode == FUSE_SETATTR && (in.valid & FATTR_SIZE) != 0)
    text += fmt::format(" size {}", in.size);
  return text;
}

/// FUSE_INT_REQ_BIT
constexpr std::uint64_t kInterruptBit = 1;

/// A killed thread takes back its request, unless that is forced (fuse_flush()).
void take_back(Connection::Call& call) {
  if (call.opcode == FUSE_FLUSH) return;
  call.taken_back = true;
  call.end({.error = EINTR, .bytes = {}});
}
}  // namespace

class Connection::End final : public KernelEnd {
 public:
  explicit End(Connection& connection) : connection_(connection) {}
  Result<std::unique_ptr<EventLoop::Watch>> watch(std::function<EventLoop::Drained()> drain) const override {
    connection_.drain_ = std::move(drain);
    connection_.readable_.notify_all();
    return std::make_unique<Watch>(connection_);
  }
  ssize_t receive(std::span<const iovec> parts) const override { return connection_.receive(parts); }
  int send(std::span<const iovec> parts) const override { return connection_.send(parts); }

 private:
  struct Watch final : EventLoop::Watch {
    explicit Watch(Connection& watched) : connection(watched) {}
    ~Watch() override { connection.drain_ = nullptr; }
    Connection& connection;
  };
  Connection& connection_;
};

Connection::Connection(Threads& threads)
    : threads_(threads), readable_(threads.executor), unblocked_(threads.executor), reader_(threads.executor) {
  reader_.spawn(wake_server());
}

std::shared_ptr<const KernelEnd> Connection::end() {
  return std::make_shared<End>(*this);
}

Task<void> Connection::wake_server() {
  for (;;) {
    while ((queued_.empty() && interrupts_.empty()) || !drain_)
      co_await readable_.wait();
    const bool is_busy = threads_.random.chance(1, 10);
    co_await threads_.executor.sleep_for(std::chrono::microseconds(threads_.random.between(1, is_busy ? 2000 : 20)));
    // A copy, because the server may end its watch from within.
    if (const auto drain = drain_) drain();
  }
}

void Connection::submit(Call call) {
  if (const auto sender = threads_.living.find(call.thread); sender != threads_.living.end()) {
    const Thread& thread = *sender->second;
    call.uid = thread.uid;
    call.interrupted = thread.has_signal && !call.background;
    // The kernel queues the request before it looks for signals, so the server may be quick enough to read it.
    if (call.interrupted && thread.fate == Thread::Fate::killed && !threads_.random.chance(1, 4)) take_back(call);
  }
  (call.background ? held_back_ : queued_).push_back(std::move(call));
  flush_background();
}

/// flush_bg_queue()
void Connection::flush_background() {
  for (; !held_back_.empty() && active_background_ < max_background_; held_back_.pop_front()) {
    ++active_background_;
    queued_.push_back(std::move(held_back_.front()));
  }
  readable_.notify_all();
}

/// Requests that are held back stay so until the next one is submitted or ends.
void Connection::set_max_background(std::size_t limit) {
  max_background_ = limit;
  unblocked_.notify_all();
}

Task<bool> Connection::wait_for_slot(Thread& thread) {
  while (active_background_ + held_back_.size() >= max_background_) {
    if (thread.fate == Thread::Fate::killed) co_return false;
    thread.where = "wait for a background slot";
    co_await unblocked_.wait();
  }
  co_return true;
}

void Connection::signal(const Thread& thread) {
  const auto is_awaited = [&](const Call& call) { return call.thread == thread.id && !call.background; };
  for (Call& call : queued_) {
    if (!is_awaited(call) || call.taken_back) continue;
    call.interrupted = true;
    if (thread.fate == Thread::Fate::killed) take_back(call);
  }
  // Only the first signal causes an INTERRUPT.
  for (auto& [unique, call] : pending_)
    if (is_awaited(call) && !std::exchange(call.interrupted, true)) interrupts_.push_back(unique);
  readable_.notify_all();
  unblocked_.notify_all();
}

std::optional<std::string> Connection::find_unkillable(const std::function<bool(const Call&)>& must_end,
                                                       Duration patience) const {
  for (const auto& [unique, call] : pending_) {
    const auto sender = threads_.living.find(call.thread);
    // No process waits for its readahead.
    if (sender == threads_.living.end() || (call.background && call.opcode == FUSE_READ)) continue;
    // The server cannot tell whether the process of an exited thread still wants its asynchronous writes.
    if (sender->second->fate != Thread::Fate::killed) continue;
    const std::optional<Time> killed_at = sender->second->killed_at;
    if (killed_at && must_end(call) && threads_.executor.now() > std::max(*killed_at, call.read_at) + patience)
      return fmt::format("{} #{} {}", threads_.host, unique, summary_of(call));
  }
  return std::nullopt;
}

Task<Connection::Reply> Connection::call(Thread& thread, Call call) {
  const auto replied = std::make_shared<Completion<Reply>>(threads_.executor);
  co_await thread.step("send the request");
  thread.where = protocol::opcode_name(call.opcode);
  call.thread = thread.id;
  call.end = [replied, &thread](const Reply& reply) {
    thread.has_unapplied_reply = true;
    replied->set(reply);
  };
  submit(std::move(call));
  Reply reply = co_await replied->wait();
  co_await thread.step("apply the reply");
  thread.has_unapplied_reply = false;
  ++thread.replies;
  co_return reply;
}

/// fuse_dev_do_read()
ssize_t Connection::receive(std::span<const iovec> parts) {
  // Request IDs step by two (FUSE_REQ_ID_STEP).
  for (; !queued_.empty() && queued_.front().taken_back; queued_.pop_front()) {
    threads_.trace.line(threads_.host, "fuse", "taken back: {}", summary_of(queued_.front()));
    last_unique_ += 2;
  }
  if (queued_.empty() && interrupts_.empty()) {
    errno = EAGAIN;
    return -1;
  }
  const std::string message = interrupts_.empty() ? take_request() : take_interrupt();
  std::size_t copied = 0;
  for (const iovec& part : parts)
    copied += message.copy(static_cast<char*>(part.iov_base), part.iov_len, copied);
  return static_cast<ssize_t>(copied);
}

/// fuse_read_interrupt()
std::string Connection::take_interrupt() {
  const fuse_interrupt_in in{.unique = interrupts_.front()};
  interrupts_.pop_front();
  fuse_in_header header{};
  header.len = sizeof(header) + sizeof(in);
  header.opcode = FUSE_INTERRUPT;
  header.unique = in.unique | kInterruptBit;
  threads_.trace.line(threads_.host, "fuse", "#{} INTERRUPT", in.unique);
  return wire(header) + wire(in);
}

std::string Connection::take_request() {
  Call call = std::move(queued_.front());
  queued_.pop_front();
  const std::string body = call.arguments + (call.payload ? call.payload() : "");
  fuse_in_header header{};
  header.len = static_cast<std::uint32_t>(sizeof(header) + body.size());
  header.opcode = call.opcode;
  last_unique_ += takes_requests_back && threads_.random.chance(1, 20) ? 4U : 2U;
  header.unique = last_unique_;
  header.nodeid = call.node;
  header.uid = header.gid = call.uid;
  header.pid = call.thread;
  threads_.trace.line(threads_.host, "fuse", "#{} {}", header.unique, summary_of(call));
  call.read_at = threads_.executor.now();
  if (call.interrupted) interrupts_.push_back(header.unique);
  if (call.opcode != FUSE_FORGET) pending_.emplace(header.unique, std::move(call));
  return wire(header) + body;
}

int Connection::send(std::span<const iovec> parts) {
  fuse_out_header header{};
  std::memcpy(&header, parts.front().iov_base, sizeof(header));
  Reply reply{.error = -header.error, .bytes = {}};
  for (const iovec& part : parts.subspan(1))
    reply.bytes.append(static_cast<const char*>(part.iov_base), part.iov_len);
  if (header.unique == 0) {
    // Every other notification can block, and must go through KernelControl.
    const auto notice = reply.as<fuse_notify_inval_inode_out>();
    CHECK_INVARIANT(header.error == FUSE_NOTIFY_INVAL_INODE && notice.off < 0);
    threads_.trace.line(threads_.host, "fuse", "attributes are invalidated");
    return on_invalidate(notice.ino) ? 0 : ENOENT;
  }
  if ((header.unique & kInterruptBit) != 0) return 0;
  std::erase(interrupts_, header.unique);
  const auto replied = pending_.extract(header.unique);
  CHECK_INVARIANT(!replied.empty());
  threads_.trace.line(threads_.host, "fuse", "#{} reply: error {}, {} bytes", header.unique, reply.error,
                      reply.bytes.size());
  if (replied.mapped().background) {
    --active_background_;
    flush_background();
    unblocked_.notify_all();
  }
  if (replied.mapped().end) replied.mapped().end(reply);
  return 0;
}

std::string Connection::describe() const {
  std::string text;
  for (const auto& [unique, call] : pending_)
    text += fmt::format("\n    {} #{} has no reply: {}", threads_.host, unique, summary_of(call));
  for (const Call& call : held_back_)
    text += fmt::format("\n    {} holds back: {}", threads_.host, summary_of(call));
  return text;
}

}  // namespace corral::sim
