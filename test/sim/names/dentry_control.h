/// KernelControl on a DentryCache. Each call runs on a thread of its own, and makes the system calls that
/// fs/fuse/kernel/linux_control.cpp makes.
#pragma once

#include <functional>
#include <map>
#include <memory>

#include "test/sim/names/dentry_cache.h"
#include "test/sim/rejoin/uncached_kernel.h"

namespace corral::sim {

class DentryControl final : public UncachedKernel {
 public:
  /// The threads run in `helpers`, because they may outlive a crashed process.
  DentryControl(DentryCache& cache, Threads& threads, Scope& helpers, Pace pace)
      : cache_(cache), threads_(threads), helpers_(helpers), pace_(pace) {}

  bool reaches_mount() const override { return true; }
  Task<void> invalidate_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<Result<>> expire_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<Result<Seen>> peek(Target target) override;
  Task<Result<>> refresh(Target target) override;
  Task<Result<bool>> revalidate(Target directory, std::string name, std::uint64_t inode) override;
  Origin origin(std::uint32_t thread) const override;
  void note_repeated_walk(std::uint32_t thread) override { process_->origins[thread] = Origin::repeated_walk; }
  /// Reports only the threads that have exited, because a running thread may never enter the kernel again.
  Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t> threads) override;
  void abandon_system_calls() override;
  void stop() override;

 private:
  using Outcome = std::shared_ptr<Completion<Result<bool>>>;
  struct Process {
    std::map<std::uint32_t, Origin> origins;
    std::map<std::uint32_t, Outcome> calls;
    bool has_stopped = false;
  };
  using Body = std::function<Task<Result<bool>>(Thread&, DentryCache::InodeRef)>;
  Task<Result<bool>> run(std::uint64_t node, Origin origin, Body body);
  static Task<void> help(std::shared_ptr<Process> process, std::unique_ptr<Thread> thread, DentryCache& cache,
                         std::uint64_t node, Body body);
  static Task<Result<bool>> walk_twice(std::shared_ptr<Process> process, DentryCache& cache, std::string name,
                                       std::uint64_t inode, Thread& thread, DentryCache::InodeRef directory);

  DentryCache& cache_;
  Threads& threads_;
  Scope& helpers_;
  const Pace pace_;
  const std::shared_ptr<Process> process_ = std::make_shared<Process>();
};

}  // namespace corral::sim
