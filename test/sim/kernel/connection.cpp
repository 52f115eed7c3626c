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

Connection::Connection(Threads& threads) : threads_(threads), readable_(threads.executor), reader_(threads.executor) {
  reader_.spawn(wake_server());
}

std::shared_ptr<const KernelEnd> Connection::end() {
  return std::make_shared<End>(*this);
}

Task<void> Connection::wake_server() {
  for (;;) {
    while (queued_.empty() || !drain_)
      co_await readable_.wait();
    const bool is_busy = threads_.random.chance(1, 10);
    co_await threads_.executor.sleep_for(std::chrono::microseconds(threads_.random.between(1, is_busy ? 2000 : 20)));
    // A copy, because the server may end its watch from within.
    if (const auto drain = drain_) drain();
  }
}

void Connection::submit(Call call) {
  (call.background ? held_back_ : queued_).push_back(std::move(call));
  flush_background();
}

/// flush_bg_queue()
void Connection::flush_background() {
  for (; !held_back_.empty() && active_background_ < max_background; held_back_.pop_front()) {
    ++active_background_;
    queued_.push_back(std::move(held_back_.front()));
  }
  readable_.notify_all();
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
  co_return reply;
}

ssize_t Connection::receive(std::span<const iovec> parts) {
  if (queued_.empty()) {
    errno = EAGAIN;
    return -1;
  }
  Call call = std::move(queued_.front());
  queued_.pop_front();
  const std::string body = call.arguments + (call.payload ? call.payload() : "");
  fuse_in_header header{};
  header.len = static_cast<std::uint32_t>(sizeof(header) + body.size());
  header.opcode = call.opcode;
  // Request IDs step by two (FUSE_REQ_ID_STEP).
  last_unique_ += takes_requests_back && threads_.random.chance(1, 20) ? 4U : 2U;
  header.unique = last_unique_;
  header.nodeid = call.node;
  header.pid = call.thread;
  const std::string message = wire(header) + body;
  std::size_t copied = 0;
  for (const iovec& part : parts)
    copied += message.copy(static_cast<char*>(part.iov_base), part.iov_len, copied);
  threads_.trace.line(threads_.host, "fuse", "#{} {}", header.unique, summary_of(call));
  if (call.opcode != FUSE_FORGET) pending_.emplace(header.unique, std::move(call));
  return static_cast<ssize_t>(copied);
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
  const auto replied = pending_.extract(header.unique);
  CHECK_INVARIANT(!replied.empty());
  threads_.trace.line(threads_.host, "fuse", "#{} reply: error {}, {} bytes", header.unique, reply.error,
                      reply.bytes.size());
  if (replied.mapped().background) {
    --active_background_;
    flush_background();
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
