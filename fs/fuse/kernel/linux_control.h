/// KernelControl for a real kernel. Each call runs on a helper thread, and the system calls go through own_mount.h.
///
/// Calls wait for each other: a barrier lasts through an eviction, an eviction waits for a READ, and a READ for a peek.
/// So each of these three kinds has threads of its own, one of which is always there. If the system refuses further
/// threads, the calls of a kind run one at a time. A call that lacks memory, a process or a descriptor is repeated.
///
/// A call may outlast the process, and must not keep the connection from being aborted then. So the system calls run
/// with a descriptor table that lacks /dev/fuse (base/process/descriptor_table.h), and the notifications use
/// cloned_device.h.
#pragma once

#include <memory>
#include <set>
#include <string>

#include "base/async/helper_threads.h"
#include "base/async/sync.h"
#include "fs/fuse/kernel/barrier_call.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "fs/fuse/kernel/kernel_end.h"
#include "fs/fuse/kernel/own_mount.h"
#include "fs/fuse/kernel/page_probe.h"

namespace corral {

class LinuxControl final : public KernelControl {
 public:
  LinuxControl(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device);
  ~LinuxControl() override;

  /// Whether this process has the privileges for reach_mount(). It needs no reply, so it may precede INIT.
  Task<Result<>> may_reach_mount(SuperblockName name);
  /// Makes the system calls available, if the superblock can be reached. The server must be replying to requests.
  Task<Result<>> reach_mount(SuperblockName name);
  /// The same where the process before this one has reached it. It needs no reply.
  Result<> reach_mount_again(SuperblockName name);

  /// Is told on the loop's thread before a call about a node starts, and after its thread has left the kernel.
  using CallObserver = std::function<void(std::uint64_t node, bool begins)>;
  void observe_calls(CallObserver observer) { observer_ = std::make_shared<CallObserver>(std::move(observer)); }
  /// Is told when the calls stop waiting for the open of a node (kBlockedOpen).
  std::function<void(std::uint64_t node)> on_blocked_open;

  std::uint64_t page_bytes() const override { return page_bytes_; }
  Task<void> invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) override;
  Task<bool> raise_size(std::uint64_t node, std::uint64_t size) override;
  Task<void> invalidate_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<Result<>> expire_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<void> prune(std::uint64_t node) override;
  Task<void> prune_all(std::vector<std::uint64_t> nodes) override;
  bool counts_pages() const override { return counts_pages_; }
  bool reaches_mount() const override { return reaches_mount_; }
  Task<Result<Seen>> peek(Target target) override;
  Task<Result<>> refresh(Target target) override;
  Task<Result<>> lock_inode(Target target) override;
  Task<Result<bool>> revalidate(Target directory, std::string name, std::uint64_t inode) override;
  Task<void> open_ahead(Target target) override;
  Task<Result<>> write_back(Target target, std::uint64_t end) override;
  Task<Result<bool>> is_uptodate(Target target, std::uint64_t offset) override;
  Task<Result<bool>> drop_if_unused(Target target, std::uint64_t offset) override;
  Task<Result<PagesLeft>> drop_unused(Target target, ByteRange range) override;
  Task<Result<>> pass_copies(Target target, std::uint64_t end) override;
  Task<Result<>> read_ahead(Target target, std::uint64_t offset) override;
  Task<void> await_closes() override;
  bool holds_superblock() const override { return superblock_.use_count() > 1; }
  Task<Result<>> unblock_calls() override;
  bool is_calling() const override { return !calls_.empty(); }
  Origin origin(std::uint32_t thread) const override;
  void note_repeated_walk(std::uint32_t thread) override { mount_->set_origin(thread, Origin::repeated_walk); }
  bool is_in_this_process(std::uint32_t thread) const override;
  void note_own_request(std::uint32_t thread, bool is_pending) override;
  Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t> threads) override;
  Task<std::vector<std::byte>> read_source(WritePart write) override;
  Fate fate(std::uint32_t thread) const override;
  std::uint32_t process_of(std::uint32_t thread) const override;
  bool is_gone(std::uint32_t thread) const override;
  std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread) const override;
  std::optional<SyncCaller> sync_caller(std::uint32_t thread) const override { return find_sync_caller(thread); }
  void abandon_system_calls() override;
  void stop() override;

 private:
  struct Call;
  struct Kept;
  struct KeptFile;
  using KeptRef = std::shared_ptr<KeptFile>;
  /// Runs on a helper thread. `closed_later` is closed after the result is delivered, because before Linux 5.16
  /// close(2) takes the inode lock (fuse_flush()).
  template <class T>
  using Function = std::function<Result<T>(FileDescriptor& closed_later)>;

  /// `node` is 0 for a call about the whole mount.
  template <class T>
  Task<Result<T>> run(HelperThreads& threads, std::uint64_t node, Function<T> function, bool is_system_call = true);
  template <class T>
  Task<Result<T>> run_until_not_refused(HelperThreads& threads, std::uint64_t node, Function<T> function);
  template <class T>
  Task<Result<T>> with_file(HelperThreads& threads, Target target, int flags, std::function<Result<T>(int)> function);
  Task<int> notify(std::uint64_t node, std::function<int(const KernelEnd&)> send);

  const Kept& keep(Target target, bool with_file);
  Task<void> open_kept_file(KeptRef file, KeptRef root);
  Task<int> await_open(KeptRef file, KeptRef root);
  Task<void> keep_mount_busy();
  Task<void> keep_mount_busy_later(std::weak_ptr<void> open);
  bool is_asleep_elsewhere(const KeptFile& file) const;
  Task<Result<std::shared_ptr<ParkedFile>>> await_root(KeptRef root);

  Task<void> prune_together(std::vector<std::uint64_t> nodes);
  Task<Result<bool>> look_at_page(Target target, std::uint64_t offset, bool drop_first);

  EventLoop& loop_;
  const std::uint64_t page_bytes_;
  Mailbox mailbox_;
  ClonedDevice fuse_device_;
  std::shared_ptr<OwnMount> mount_;  ///< null until reach_mount()
  std::shared_ptr<PageProbe> probe_;
  std::set<std::shared_ptr<Call>> calls_;
  /// Each kept file and each system call has a copy until it has closed its descriptors, even if it was abandoned.
  const std::shared_ptr<void> superblock_ = std::make_shared<char>();
  std::shared_ptr<CallObserver> observer_;
  const bool counts_pages_ = PageProbe::has_cachestat();
  bool reaches_mount_ = false;
  bool stopped_ = false;
  std::uint64_t abandons_ = 0;
  std::multiset<std::uint32_t> served_threads_;  ///< of this process, while the server works on their requests
  std::vector<std::uint64_t> unwanted_;          ///< the nodes for the next NOTIFY_PRUNE
  bool pruning_ = false;
  bool has_prune_ = true;
  std::uint64_t unpruned_ = 0;  ///< counts the prune() calls since the last remount, on a kernel without NOTIFY_PRUNE
  /// Barriers and kept files hold a descriptor for long. Each kind gets a quarter of the limit.
  const std::size_t most_held_descriptors_;
  Semaphore barrier_turns_;
  BarrierCall barrier_call_;
  DescriptorTable descriptors_;  ///< of the threads for system calls
  HelperThreads notifiers_;
  HelperThreads peeks_;
  HelperThreads barriers_;
  HelperThreads walks_;  ///< they may wait for a directory's lock, whose holder may need any other call
  HelperThreads others_;
  HelperThreads closer_;          ///< has one thread, so that the end of a call proves all earlier closes
  std::weak_ptr<KeptFile> root_;  ///< all Descriptors share it
  std::set<Kept*> with_files_;    ///< the Descriptors that count towards most_held_descriptors_
  Scope opening_;
};

}  // namespace corral
