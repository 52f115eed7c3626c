/// KernelControl for a kernel that caches nothing.
#pragma once

#include "fs/fuse/kernel/kernel_control.h"

namespace corral::sim {

class UncachedKernel : public KernelControl {
 public:
  std::uint64_t page_bytes() const override { return 4096; }
  Task<void> invalidate_pages(std::uint64_t, std::vector<ByteRange>) override { co_return; }
  Task<bool> raise_size(std::uint64_t, std::uint64_t) override { co_return true; }
  Task<void> invalidate_entries(std::uint64_t, std::vector<std::string>) override { co_return; }
  Task<void> prune(std::uint64_t) override { co_return; }
  bool reaches_mount() const override { return false; }
  Task<Result<Seen>> peek(Target) override { co_return fail(ENOTCONN); }
  Task<Result<>> refresh(Target) override { co_return fail(ENOTCONN); }
  Task<Result<>> lock_inode(Target) override { co_return fail(ENOTCONN); }
  Task<Result<bool>> revalidate(Target, std::string, std::uint64_t) override { co_return fail(ENOTCONN); }
  Task<Result<>> write_back(Target, std::uint64_t) override { co_return fail(ENOTCONN); }
  Task<Result<bool>> is_uptodate(Target, std::uint64_t) override { co_return fail(ENOTCONN); }
  Task<Result<bool>> drop_if_unused(Target, std::uint64_t) override { co_return fail(ENOTCONN); }
  Task<Result<PagesLeft>> drop_unused(Target, ByteRange) override { co_return fail(ENOTCONN); }
  Task<Result<>> pass_copies(Target, std::uint64_t) override { co_return fail(ENOTCONN); }
  Origin origin(std::uint32_t) const override { return Origin::application; }
  Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t>) override {
    co_return std::vector<std::uint32_t>();
  }
  void abandon_system_calls() override {}
  void stop() override {}
};

}  // namespace corral::sim
