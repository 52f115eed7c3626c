#include "fs/mount/incarnation/mount_snapshot.h"

#include <list>

#include <nlohmann/json.hpp>

#include "base/async/sync.h"
#include "base/memory/shared_memory.h"
#include "base/system_random.h"
#include "fs/control/control_listener.h"
#include "fs/control/control_socket.h"
#include "fs/mount/host/file_store.h"
#include "fs/node/take_snapshot.h"

namespace corral {

namespace channel = snapshot_channel;
using snapshot::EndCause;

namespace {
/// The command connects as soon as it has the invitation.
constexpr Duration kTimeToConnect = std::chrono::seconds(10);
/// umount(8) returns before the command of that view has closed its channel.
constexpr Duration kTimeForLastClient = std::chrono::seconds(1);
constexpr Duration kBetweenLooks = std::chrono::milliseconds(2);
/// A message must fit the command's buffer.
constexpr std::size_t kMostErrorBytes = 2048;

reports::Snapshot describe_snapshot(const snapshot::Summary& summary) {
  return {.node = summary.node,
          .since = summary.taken_at,
          .stored_bytes = summary.stored_bytes,
          .limit_bytes = summary.limit_bytes,
          .cause = std::string(name_of(summary.cause)),
          .reason = summary.reason};
}
}  // namespace

/// One command, from its connection to the end of its snapshot.
class MountSnapshot::Client {
 public:
  Client(MountSnapshot& mount, FileDescriptor socket)
      : mount_(mount), socket_(std::move(socket)), reads_(mount.loop_.executor()) {}
  /// Another thread's descriptor table may have a copy of the socket.
  ~Client() { shutdown(socket_.get(), SHUT_RDWR); }

  Task<void> run(channel::SnapshotRequest request, FileDescriptor store, FileDescriptor memory) {
    const std::stop_callback mount_ends(mount_.ending_.get_token(), [this] {
      stop(EndCause::host_lost, "its node has unmounted the volume, or has lost its membership");
    });
    const Result<> taken = co_await take(std::move(request), std::move(store), std::move(memory));
    if (taken) co_await server_->wait_for_end();
    reply({.kind = channel::Reply::Kind::ended, .error = (taken ? server_->why_ended() : taken.error()).describe()});
  }

 private:
  Task<Result<>> take(channel::SnapshotRequest request, FileDescriptor file, FileDescriptor memory) {
    auto store = std::make_unique<FileStore>(mount_.loop_, std::move(file));
    CO_TRY(buffers_, SharedMemory::open(std::move(memory)));
    if (buffers_->words().size_bytes() != channel::kBuffers * channel::kBufferBytes)
      co_return fail(EINVAL, "the shared memory has a wrong size");
    CO_TRY(watch_, mount_.loop_.watch_readable(socket_.get(), [this] { return drain(); }));
    Executor& executor = mount_.loop_.executor();
    for (const Time until = executor.now() + kTimeForLastClient; mount_.snapshots_.serves() && executor.now() < until;)
      co_await executor.sleep_for(kBetweenLooks);
    if (stopping_.stop_requested()) co_return fail(ECANCELED, "the volume is being unmounted");
    CO_TRY(server_, mount_.snapshots_.serve({.id = random_seed() | 1,
                                             .store = std::move(store),
                                             .limit_bytes = request.limit_bytes,
                                             .reads_free_as_zeros = request.reads_free_as_zeros}));
    CO_TRY_VOID(co_await take_snapshot(*server_, mount_.filesystem_.freezer(),
                                       std::chrono::seconds(request.timeout_seconds), stopping_.get_token()));
    is_taken_ = true;
    reply({.kind = channel::Reply::Kind::taken,
           .size_bytes = server_->geometry().size_bytes,
           .sector_bytes = server_->geometry().sector_bytes,
           .has_acls = mount_.filesystem_.volume().options.acl});
    co_return Result<>{};
  }

  void stop(EndCause cause, std::string reason) {
    if (server_) server_->end(cause, std::move(reason));
    stopping_.request_stop();
    watch_.reset();
  }

  EventLoop::Drained drain() {
    if (!channel::receive_all<channel::Read>(socket_.get(), [this](channel::Read one) { reads_.spawn(read(one)); }))
      stop(is_finished_ ? EndCause::finished : EndCause::view_lost,
           is_finished_ ? "its view was unmounted, or its command has exited"
                        : "corral snapshot was killed, or its view has failed");
    return EventLoop::Drained::all;
  }

  Task<void> read(channel::Read request) {
    const Result<> done = co_await fill(request);
    reply({.kind = channel::Reply::Kind::read, .buffer = request.buffer, .error = done ? "" : done.error().describe()});
  }

  Task<Result<>> fill(channel::Read request) {
    if (!is_taken_ || request.buffer >= channel::kBuffers || request.length_bytes > channel::kBufferBytes ||
        (request.offset_bytes | request.length_bytes) % server_->geometry().sector_bytes != 0)
      co_return fail(EINVAL, "the read is invalid");
    is_finished_ = request.length_bytes == 0;
    if (is_finished_) co_return co_await server_->confirm();
    const ReadSpan all = std::as_writable_bytes(buffers_->words());
    co_return co_await server_->read(request.offset_bytes,
                                     all.subspan(request.buffer * channel::kBufferBytes, request.length_bytes));
  }

  void reply(channel::Reply message) {
    message.error.resize(std::min(message.error.size(), kMostErrorBytes));
    channel::send(socket_.get(), message);
  }

  MountSnapshot& mount_;
  FileDescriptor socket_;
  std::optional<SharedMemory> buffers_;
  std::unique_ptr<snapshot::Server> server_;
  bool is_taken_ = false;
  bool is_finished_ = false;
  std::stop_source stopping_;
  std::unique_ptr<EventLoop::Watch> watch_;
  Scope reads_;
};

MountSnapshot::MountSnapshot(EventLoop& loop, Filesystem& filesystem, snapshot::Snapshots& snapshots,
                             TellEvent tell_event)
    : loop_(loop),
      filesystem_(filesystem),
      snapshots_(snapshots),
      tell_event_(std::move(tell_event)),
      clients_(loop.executor()) {
  snapshots_.watch_events([this](const snapshot::Summary& summary) { tell(summary); });
}

MountSnapshot::~MountSnapshot() {
  snapshots_.watch_events({});
}

void MountSnapshot::tell(const snapshot::Summary& summary) {
  const reports::Snapshot about = describe_snapshot(summary);
  nlohmann::json facts = {{"snapshot", about}};
  if (about.is_running())
    return tell_event_("snapshot-taken", fmt::format("its store may grow to {} MiB", summary.limit_bytes >> 20), facts);
  tell_event_(about.has_failed() ? "snapshot-failed" : "snapshot-ended",
              fmt::format("{}; its store held {} MiB", summary.reason, summary.stored_bytes >> 20), std::move(facts));
}

std::optional<reports::Snapshot> MountSnapshot::report() const {
  return snapshots_.latest().transform(describe_snapshot);
}

Result<nlohmann::json> MountSnapshot::answer(const nlohmann::json& request) {
  TRY(auto wanted, decode<channel::SnapshotRequest>(request));
  if (wanted.version != channel::kVersion)
    return fail(EPROTO, "the mount runs another release than this command; run corral upgrade");
  const Volume& volume = filesystem_.volume();
  if (volume.withdrawn) return fail(EIO, "the filesystem has withdrawn: {}", volume.withdraw_reason);
  // Such a mount replays journals only in memory, so the device may lack what it shows.
  if (!volume.writable() && !volume.glocks.clustered())
    return fail(EROFS, "a read-only single-node mount cannot change, and needs no snapshot");
  std::string path = fmt::format("{}/snapshot-{:016x}{}", control_folder(), random_seed(), kControlSocketSuffix);
  TRY(FileDescriptor listener, open_control_listener(path));
  clients_.spawn(serve(path, std::move(listener), std::move(wanted)));
  return channel::Invitation{std::move(path)};
}

Task<std::optional<channel::Descriptors>> MountSnapshot::wait_for_descriptors(const FileDescriptor& listener) {
  struct Connection {
    FileDescriptor socket;
    std::unique_ptr<EventLoop::Watch> watch{};
  };
  std::optional<channel::Descriptors> passed;
  Event done(loop_.executor());
  const std::stop_callback mount_ends(ending_.get_token(), [&done] { done.set(); });
  // Whoever opens another socket in this directory connects too, to find the abandoned ones (open_control_listener()).
  // Such a connection becomes readable at EOF, and the command's with its only message.
  std::list<Connection> connections;
  const auto receive = [&](Connection& connection) {
    if (!passed) passed = channel::Descriptors::receive(connection.socket.get(), MSG_DONTWAIT);
    if (passed) done.set();
    connection.watch.reset();
    return EventLoop::Drained::all;
  };
  const auto accepting = loop_.watch_readable(listener.get(), [&] {
    while (FileDescriptor next{accept4(listener.get(), nullptr, nullptr, SOCK_CLOEXEC)}) {
      Connection& connection = connections.emplace_back(std::move(next));
      auto watch = loop_.watch_readable(connection.socket.get(), [&] { return receive(connection); });
      if (watch) connection.watch = std::move(*watch);
    }
    return EventLoop::Drained::all;
  });
  if (accepting) co_await done.wait_until(loop_.executor().now() + kTimeToConnect);
  co_return passed;
}

Task<void> MountSnapshot::serve(std::string path, FileDescriptor listener, channel::SnapshotRequest request) {
  const std::optional<channel::Descriptors> passed = co_await wait_for_descriptors(listener);
  unlink(path.c_str());
  listener = FileDescriptor();
  if (!passed) co_return;
  const auto [socket, store, memory] = passed->descriptors;
  Client client(*this, FileDescriptor(socket));
  co_await client.run(std::move(request), FileDescriptor(store), FileDescriptor(memory));
}

Task<void> MountSnapshot::end() {
  ending_.request_stop();
  co_await clients_.join();
}

}  // namespace corral
