/// KernelControl for a real kernel. Each call runs on a helper thread.
///
/// The system calls do not use the mount point, which may be covered, moved or in another namespace. They use a
/// detached mount of the same superblock: fsmount(2) finds the superblock by its block device (get_tree_bdev() in
/// fs/super.c), or from Linux 5.15 by its /dev/fuse descriptor (fuse_get_tree() in fs/fuse/inode.c). Files are found by
/// handle, so no name is looked up, and /proc is not needed.
#pragma once

#include <memory>
#include <string>

#include "base/helper_threads.h"
#include "base/sync.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "fs/fuse/kernel/kernel_end.h"

namespace corral {

class LinuxControl final : public KernelControl {
 public:
  LinuxControl(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device);
  ~LinuxControl() override;

  /// Makes the system calls available, if the superblock can be reached. `block_device` is the source of a fuseblk
  /// mount, or empty for a mount of type fuse. The server must be replying to requests.
  Task<Result<>> reach_mount(std::string block_device);
  /// The same where the process before this one has reached it. It needs no reply.
  Result<> reach_mount_again(std::string block_device);

  /// Is told on the loop's thread before a call about a node starts, and after its thread has left the kernel.
  using CallObserver = std::function<void(std::uint64_t node, bool begins)>;
  void observe_calls(CallObserver observer) { observer_ = std::make_shared<CallObserver>(std::move(observer)); }

  std::uint64_t page_bytes() const override { return page_bytes_; }
  Task<void> invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) override;
  Task<bool> raise_size(std::uint64_t node, std::uint64_t size) override;
  Task<void> invalidate_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<void> prune(std::uint64_t node) override;
  Task<void> prune_all(std::vector<std::uint64_t> nodes) override;
  bool reaches_mount() const override { return reaches_mount_; }
  Task<Result<Seen>> peek(Target target) override;
  Task<Result<>> refresh(Target target) override;
  Task<Result<>> lock_inode(Target target) override;
  Task<Result<>> write_back(Target target, std::uint64_t end) override;
  Task<Result<bool>> is_uptodate(Target target, std::uint64_t offset) override;
  Task<Result<bool>> drop_if_unused(Target target, std::uint64_t offset) override;
  Task<Result<PagesLeft>> drop_unused(Target target, ByteRange range) override;
  Task<Result<>> pass_copies(Target target, std::uint64_t end) override;
  Task<void> release_mount() override;
  Origin origin(std::uint32_t thread) const override;
  Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t> threads) override;
  Fate fate(std::uint32_t thread) const override;
  std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread) const override;
  std::optional<SyncCaller> sync_caller(std::uint32_t thread) const override { return find_sync_caller(thread); }
  void abandon_system_calls() override;
  void stop() override;

 private:
  class OwnMount;
  struct Call;
  /// What a call returns: an errno value, and what it has read.
  struct Outcome {
    int error = 0;
    Seen seen;
    bool uptodate = false;
    PagesLeft left = PagesLeft::none;
    /// Runs after the outcome is delivered. Before Linux 5.16 close(2) takes the inode lock (fuse_flush()).
    std::function<void()> clean_up{};
  };
  /// `node` is 0 for a call about the whole mount.
  Task<Outcome> run(std::uint64_t node, std::function<Outcome()> function, bool is_system_call);
  Task<Outcome> notify(std::uint64_t node, std::function<int(const KernelEnd&)> send);
  Task<Outcome> with_file(Target target, int open_flags, std::function<Outcome(int)> function);

  Task<void> prune_together(std::vector<std::uint64_t> nodes);
  Task<Result<bool>> look_at_page(Target target, std::uint64_t offset, bool drop_first);

  EventLoop& loop_;
  const std::uint64_t page_bytes_;
  std::weak_ptr<const FuseDevice> device_;
  std::shared_ptr<OwnMount> mount_;
  std::vector<std::shared_ptr<Call>> calls_;
  std::shared_ptr<CallObserver> observer_;
  bool reaches_mount_ = false;
  bool stopped_ = false;
  std::vector<std::uint64_t> unwanted_;  ///< the nodes for the next NOTIFY_PRUNE
  bool pruning_ = false;
  bool has_prune_ = true;
  std::uint64_t unpruned_ = 0;  ///< counts the prune() calls since the last remount, on a kernel without NOTIFY_PRUNE
  HelperThreads threads_;
};

}  // namespace corral
