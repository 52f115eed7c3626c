/// KernelControl on a modelled kernel. Each call runs on a thread of its own and makes the system calls that
/// fs/fuse/kernel/linux_control.cpp makes, so it can stall and block as they can.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "fs/fuse/kernel/kernel_control.h"
#include "test/sim/kernel/model_kernel.h"

namespace corral::sim {

class ModelControl final : public KernelControl {
 public:
  ModelControl(ModelKernel& kernel, Pace pace) : kernel_(kernel), pace_(pace), helpers_(kernel.threads.executor) {}

  std::uint64_t page_bytes() const override { return kPageBytes; }
  Task<void> invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) override;
  Task<bool> raise_size(std::uint64_t node, std::uint64_t size) override;
  Task<void> invalidate_entries(std::uint64_t directory, std::vector<std::string> names) override;
  Task<void> prune(std::uint64_t node) override;
  bool reaches_mount() const override { return true; }
  bool counts_pages() const override { return true; }
  Task<Result<Seen>> peek(Target target) override;
  Task<Result<>> refresh(Target target) override;
  Task<Result<>> lock_inode(Target target) override;
  /// This model's kernels get no leases. test/sim/names/ has the one that does.
  Task<Result<bool>> revalidate(Target, std::string, std::uint64_t) override { co_return fail(EOPNOTSUPP); }
  Task<Result<>> write_back(Target target, std::uint64_t end) override;
  Task<Result<bool>> is_uptodate(Target target, std::uint64_t offset) override;
  Task<Result<bool>> drop_if_unused(Target target, std::uint64_t offset) override;
  Task<Result<PagesLeft>> drop_unused(Target target, ByteRange range) override;
  Task<Result<>> pass_copies(Target target, std::uint64_t end) override;
  Task<Result<>> read_ahead(Target target, std::uint64_t offset) override;
  bool is_calling() const override { return helpers_.running() != 0; }
  Origin origin(std::uint32_t thread) const override;
  Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t> threads) override;
  Fate fate(std::uint32_t thread) const override;
  std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread) const override;
  /// The model loses no node, and unmounts only when no call is in flight.
  void abandon_system_calls() override {}
  void stop() override {}

 private:
  /// What a helper thread does once it has found the inode. A file that it opens is closed after the result is
  /// delivered.
  template <class T>
  using Body = std::function<Task<Result<T>>(Thread&, FileRef& opened)>;
  template <class T>
  Task<Result<T>> run(std::uint64_t node, std::string name, Origin origin, Body<T> body);
  void keep_descriptors(Target target);
  template <class T>
  Task<void> help(std::string name, Origin origin, Body<T> body, std::shared_ptr<Completion<Result<T>>> outcome);

  ModelKernel& kernel_;
  const Pace pace_;
  Scope helpers_;
};

}  // namespace corral::sim
