#include "test/sim/rejoin/surviving_host.h"

#include <unistd.h>

#include "fs/fuse/kernel/own_mount.h"
#include "fs/fuse/state/saved_front.h"

namespace corral::sim {

namespace {
/// The dead process's objects are taken down later, and must not change what its successor has found.
Result<SharedTable> copy_of_table(int descriptor) {
  TRY(SharedTable copy, SharedTable::create("simulated"));
  if (descriptor < 0) return copy;
  TRY(const SharedTable original, SharedTable::open(FileDescriptor(dup(descriptor))));
  original.for_each([&copy](const auto& key, const auto& value) { copy.put(key, value); });
  return copy;
}

/// The server looks for waiting threads in /proc, where no PID is this high.
constexpr std::uint32_t kFirstSimulatedThread = 1 << 23;
}  // namespace

/// One process's view of the connection. The kernel cannot resend requests, as before Linux 6.9.
class SurvivingHost::ProcessEnd final : public KernelEnd {
 public:
  ProcessEnd(std::shared_ptr<const KernelEnd> kernel, RequestsInFlight in_flight)
      : kernel_(std::move(kernel)), in_flight_(std::move(in_flight)) {}

  Result<std::unique_ptr<EventLoop::Watch>> watch(std::function<EventLoop::Drained()> drain) const override {
    return kernel_->watch(std::move(drain));
  }
  ssize_t receive(std::span<const iovec> parts) const override {
    const ssize_t length = kernel_->receive(parts);
    const auto& header = *static_cast<const fuse_in_header*>(parts[0].iov_base);
    if (length > 0 && header.opcode != FUSE_FORGET) in_flight_.add(header);
    return length;
  }
  int send(std::span<const iovec> parts) const override {
    const auto& header = *static_cast<const fuse_out_header*>(parts[0].iov_base);
    if (dead_) return 0;
    if (header.unique == 0 && header.error != FUSE_NOTIFY_INVAL_INODE) return EINVAL;
    if (header.unique != 0) in_flight_.remove(header.unique);
    return kernel_->send(parts);
  }
  void die() {
    in_flight_.resend_or_fail(*this);
    dead_ = true;
  }

 private:
  std::shared_ptr<const KernelEnd> kernel_;
  RequestsInFlight in_flight_;
  bool dead_ = false;
};

SurvivingHost::SurvivingHost(test::MountedNode::World world, Trace& trace, Random random, std::uint32_t journals,
                             std::string name)
    : threads{.executor = world.executor,
              .trace = trace,
              .host = std::move(name),
              .random = random.split(),
              .last_id = kFirstSimulatedThread},
      connection(threads),
      world_(world),
      random_(random),
      journals_(journals) {
  connection.on_invalidate = [](std::uint64_t) { return true; };
  options_.commit_interval = std::chrono::milliseconds(random_.chance(1, 2) ? 30'000 : random_.between(50, 2000));
  settings_.files_survive = random_.chance(1, 3);
}

Task<Result<>> SurvivingHost::start_node() {
  node_ = std::make_unique<test::MountedNode>(world_, random_.next(), SimulatedDeviceOptions::realistic());
  CO_TRY_VOID(co_await node_->start(threads.host, journals_, options_, random_.split()));
  node_->node->lease().on_doubt = [this](bool doubt) {
    if (front_) front_->continuity().set_endangered(doubt);
  };
  co_return Result<>{};
}

Task<void> SurvivingHost::end_node() {
  static_cast<void>(co_await node_->stop());
  node_.reset();
}

Result<> SurvivingHost::start_process(const VolumeFacts& volume, int ledger, int losses) {
  TRY(RequestsInFlight in_flight, RequestsInFlight::create());
  TRY(SharedTable ledger_table, copy_of_table(ledger));
  TRY(SharedTable loss_table, copy_of_table(losses));
  end_ = std::make_shared<ProcessEnd>(connection.end(), std::move(in_flight));
  front_ = std::make_unique<Front>(world_.executor, end_, make_control(),
                                   restarts_ == 0 ? node_->filesystem.get() : nullptr, volume, settings_, Logger(log_));
  front_->continuity().use_records(std::move(ledger_table), std::move(loss_table));
  return {};
}

Task<Result<>> SurvivingHost::mount() {
  CO_TRY_VOID(co_await start_node());
  CO_TRY_VOID(start_process(VolumeFacts::of(*node_->filesystem), -1, -1));
  front_->set_file_locks(node_->node->file_locks());
  CO_TRY_VOID(front_->connection().start());
  fuse_init_in offer{};
  offer.major = protocol::kMajor;
  offer.minor = protocol::kMinor;
  offer.flags = FUSE_POSIX_LOCKS | (later_flags != 0 ? FUSE_INIT_EXT : 0);
  offer.flags2 = static_cast<std::uint32_t>(later_flags >> 32);
  connection.submit({.opcode = FUSE_INIT, .arguments = wire(offer)});
  co_return co_await front_->connection().ready();
}

Task<Result<>> SurvivingHost::unmount() {
  front_->connection().disconnect();
  co_await front_->connection().ended();
  CO_TRY_VOID(co_await node_->stop());
  front_->connection().finish();
  co_return Result<>{};
}

Task<void> SurvivingHost::fence() {
  epoch_ |= 1;
  threads.trace.line(threads.host, "fault", "the incarnation is lost");
  node_->filesystem->volume().withdraw(Error(EIO, "fenced", ErrorKind::device));
  co_await world_.executor.sleep_for(any_delay(random_, std::chrono::milliseconds(100)));
  co_await front_->continuity().withdraw(Continuity::Cause::loss);
  co_await end_node();
}

Task<void> SurvivingHost::lose_partition(NodeId other) {
  epoch_ |= 1;
  threads.trace.line(threads.host, "fault", "a partition begins");
  world_.network.cut(node_->node->self().node, other);
  world_.network.cut(other, node_->node->self().node);
  while (!node_->lost)
    co_await world_.executor.sleep_for(std::chrono::milliseconds(10));
  world_.network.heal_all();
  co_await fence();
}

Task<Result<>> SurvivingHost::crash() {
  epoch_ |= 1;
  ++restarts_;
  threads.trace.line(threads.host, "fault", "the process crashes");
  end_->die();
  const std::unique_ptr<Front> dead = std::move(front_);
  SavedConnection saved = dead->connection().agreement();
  saved.reaches_mount = false;  // there is no real superblock to reach again
  CO_TRY_VOID(start_process(saved.volume, dead->continuity().ledger().descriptor(), dead->continuity().loss_record()));
  if (node_) node_->filesystem->volume().withdraw(Error(EIO, "crashed", ErrorKind::device));
  dead->connection().disconnect();
  co_await dead->connection().ended();
  if (node_) co_await end_node();
  dead->connection().finish();

  front_->continuity().restore(front_->continuity().ledger().read(saved.volume.root, restarts_));
  CO_TRY_VOID(front_->connection().adopt(saved, {}));
  CO_TRY_VOID(front_->connection().start());
  co_await front_->continuity().withdraw(Continuity::Cause::crash);
  co_return Result<>{};
}

Task<Result<>> SurvivingHost::rejoin() {
  for (;;) {
    while (!front_->continuity().files_with_lost_locks().empty())
      co_await world_.executor.sleep_for(std::chrono::milliseconds(100));
    CO_TRY_VOID(co_await start_node());
    front_->set_file_locks(node_->node->file_locks());
    if (co_await front_->continuity().attach(*node_->filesystem)) break;
    co_await end_node();
  }
  ++epoch_;
  threads.trace.line(threads.host, "mount", "rejoined; {} files are lost",
                     front_->continuity().losses().summary().files);
  co_return Result<>{};
}

}  // namespace corral::sim
