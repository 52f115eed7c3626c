#include "test/sim/kernel/model_control.h"

#include <fcntl.h>

namespace corral::sim {

namespace {
Task<Result<>> notify_invalidate(ModelKernel& kernel, Thread& thread, std::vector<ByteRange> ranges) {
  for (const ByteRange range : ranges) {
    thread.note("invalidates {}..{}", range.begin, static_cast<std::int64_t>(range.end));
    kernel.inode.invalidate_attributes();
    co_await thread.step("invalidate pages");
    co_await kernel.pages.invalidate(thread, range);
  }
  co_return Result<>{};
}

/// fuse_notify_store()
Task<Result<>> notify_store(ModelKernel& kernel, Thread& thread, std::uint64_t size) {
  if (size > kernel.inode.size) {
    co_await thread.step("raise i_size");
    kernel.inode.note_write(size);
  }
  co_await kernel.pages.touch_page(thread, size - 1);
  co_return Result<>{};
}

Task<Result<KernelControl::Seen>> statx_cached(ModelKernel& kernel) {
  co_return KernelControl::Seen{.size = kernel.inode.size, .permissions = {.mode = kernel.inode.mode}};
}

Task<Result<>> statx_forced(ModelKernel& kernel, Thread& thread) {
  CO_TRY_VOID(co_await kernel.get_attributes(thread, nullptr));
  co_return Result<>{};
}

Task<Result<>> utimensat_own(ModelKernel& kernel, Thread& thread) {
  fuse_setattr_in in{};
  in.valid = FATTR_ATIME;
  const Result<> set = co_await kernel.set_attributes(thread, in);
  co_return !set && set.error().code() == KernelControl::kBarrierReply ? Result<>{} : set;
}

Task<Result<>> sync_file_range_own(ModelKernel& kernel, Thread& thread, FileRef& file, std::uint64_t end, bool direct) {
  CO_TRY(file, co_await kernel.open_inode(thread, O_RDONLY | (direct ? O_DIRECT : 0)));
  co_await kernel.pages.write_and_wait(thread, {.end = end});
  co_return Result<>{};
}

Task<Result<bool>> mincore_own(ModelKernel& kernel, Thread& thread, FileRef& file, std::uint64_t offset,
                               bool drop_first) {
  CO_TRY(file, co_await kernel.open_inode(thread, O_RDONLY));
  if (drop_first) co_await kernel.pages.advise_dont_need(thread, {offset, offset + kPageBytes});
  co_await thread.step("look at the page");
  const bool uptodate = kernel.pages.is_uptodate(offset);
  co_await kernel.pages.write_and_wait(thread, {});  // munmap(2), in fuse_vma_close()
  co_return uptodate;
}

Task<Result<KernelControl::PagesLeft>> fadvise_range_own(ModelKernel& kernel, Thread& thread, FileRef& file,
                                                         ByteRange range) {
  using PagesLeft = KernelControl::PagesLeft;
  CO_TRY(file, co_await kernel.open_inode(thread, O_RDONLY));
  file->mapped = true;
  co_await kernel.pages.advise_dont_need(thread, range);
  for (std::uint64_t offset = range.begin; offset < range.end; offset += kPageBytes) {
    co_await thread.step("look at the page");
    if (kernel.pages.is_uptodate(offset))
      co_return kernel.pages.is_mapped(offset) ? PagesLeft::mapped : PagesLeft::in_use;
  }
  co_return PagesLeft::none;
}

Task<Result<KernelControl::PagesLeft>> cachestat_own(ModelKernel& kernel, Thread& thread, FileRef& file,
                                                     ByteRange range) {
  CO_TRY(file, co_await kernel.open_inode(thread, O_RDONLY | O_DIRECT));
  co_await kernel.pages.advise_dont_need(thread, range);
  co_await thread.step("count the pages");
  for (std::uint64_t offset = range.begin; offset < range.end; offset += kPageBytes)
    if (kernel.pages.is_present(offset)) co_return KernelControl::PagesLeft::in_use;
  co_return KernelControl::PagesLeft::none;
}

Task<Result<>> direct_read_own(ModelKernel& kernel, Thread& thread, FileRef& file, std::uint64_t end) {
  CO_TRY(file, co_await kernel.open_inode(thread, O_RDONLY | O_DIRECT));
  const Result<std::string> bytes = co_await kernel.read(thread, file, {}, end);
  co_return !bytes && bytes.error().code() == EIO ? Result<>{} : fail(EPROTO);
}

Task<Result<>> read_ahead_own(ModelKernel& kernel, Thread& thread, std::uint64_t node, std::uint64_t offset) {
  if (!co_await kernel.connection.wait_for_slot(thread)) co_return fail(EINTR);
  co_await thread.step("queue the readahead");
  fuse_read_in in{};
  in.offset = offset;
  in.size = kPageBytes;
  kernel.connection.submit({.opcode = FUSE_READ,
                            .node = node,
                            .arguments = wire(in),
                            .background = true,
                            .end = [](const Connection::Reply&) {},
                            .thread = thread.id});
  co_return Result<>{};
}
}  // namespace

template <class T>
Task<Result<T>> ModelControl::run(std::uint64_t node, std::string name, Origin origin, Body<T> body) {
  // The kernel caches nothing of the other inodes (model_directory.h).
  if (node != FUSE_ROOT_ID && node != kernel_.inode.node) co_return fail(ESTALE);
  const auto outcome = std::make_shared<Completion<Result<T>>>(kernel_.threads.executor);
  helpers_.spawn(help<T>(std::move(name), origin, std::move(body), outcome));
  co_return co_await outcome->wait();
}

template <class T>
Task<void> ModelControl::help(std::string name, Origin origin, Body<T> body,
                              std::shared_ptr<Completion<Result<T>>> outcome) {
  Thread thread(kernel_.threads, pace_, origin);
  thread.call = "the server's " + name;
  thread.note("{}", thread.call);
  co_await kernel_.threads.executor.yield();
  co_await thread.step("find the inode");
  Result<T> result = fail(ESTALE);
  FileRef opened;
  if (kernel_.inode.present) {
    const InodeUse use(kernel_.inode);
    result = co_await body(thread, opened);
  }
  co_await thread.step("return");
  thread.note("{} returns {}", name, result ? 0 : result.error().code());
  outcome->set(std::move(result));
  // A write-back's error is also reported to the applications' close(2).
  if (opened) static_cast<void>(co_await kernel_.close(thread, opened));
}

Task<void> ModelControl::invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) {
  static_cast<void>(co_await run<void>(node, "eviction", Origin::other_call, [this, ranges](Thread& thread, FileRef&) {
    return notify_invalidate(kernel_, thread, ranges);
  }));
}

Task<bool> ModelControl::raise_size(std::uint64_t node, std::uint64_t size) {
  co_return (co_await run<void>(node, fmt::format("raise to {}", size), Origin::other_call,
                                [this, size](Thread& thread, FileRef&) { return notify_store(kernel_, thread, size); }))
      .has_value();
}

/// No dentry that can change is cached, so the wait for the directory's lock is all that matters.
Task<void> ModelControl::invalidate_entries(std::uint64_t, std::vector<std::string>) {
  if (kernel_.rules.skips_absent_names) co_return;
  const Mutex::Guard directory = co_await kernel_.directory_lock.lock();
}

Task<void> ModelControl::prune(std::uint64_t node) {
  if (node == kernel_.inode.node) kernel_.evict_inode();
  co_return;
}

Task<Result<KernelControl::Seen>> ModelControl::peek(Target target) {
  keep_descriptors(target);
  return run<Seen>(target.node, "peek", Origin::other_call,
                   [this](Thread&, FileRef&) { return statx_cached(kernel_); });
}

Task<Result<>> ModelControl::refresh(Target target) {
  keep_descriptors(target);
  return run<void>(target.node, "refresh", Origin::refresh,
                   [this](Thread& thread, FileRef&) { return statx_forced(kernel_, thread); });
}

Task<Result<>> ModelControl::lock_inode(Target target) {
  keep_descriptors(target);
  if (target.node == FUSE_ROOT_ID) {
    const Mutex::Guard directory = co_await kernel_.directory_lock.lock();
    co_return Result<>{};
  }
  co_return co_await run<void>(target.node, "barrier", Origin::lock_inode,
                               [this](Thread& thread, FileRef&) { return utimensat_own(kernel_, thread); });
}

Task<Result<>> ModelControl::write_back(Target target, std::uint64_t end) {
  keep_descriptors(target);
  return run<void>(target.node, "write-back", Origin::other_call, [this, target, end](Thread& thread, FileRef& file) {
    return sync_file_range_own(kernel_, thread, file, end, target.direct);
  });
}

Task<Result<bool>> ModelControl::is_uptodate(Target target, std::uint64_t offset) {
  CHECK_INVARIANT(!target.direct);
  keep_descriptors(target);
  return run<bool>(target.node, "mincore", Origin::other_call, [this, offset](Thread& thread, FileRef& file) {
    return mincore_own(kernel_, thread, file, offset, false);
  });
}

Task<Result<bool>> ModelControl::drop_if_unused(Target target, std::uint64_t offset) {
  CHECK_INVARIANT(!target.direct);
  keep_descriptors(target);
  CO_TRY(const bool stays,
         co_await run<bool>(target.node, "fadvise", Origin::other_call, [this, offset](Thread& thread, FileRef& file) {
           return mincore_own(kernel_, thread, file, offset, true);
         }));
  co_return !stays;
}

Task<Result<KernelControl::PagesLeft>> ModelControl::drop_unused(Target target, ByteRange range) {
  keep_descriptors(target);
  return run<PagesLeft>(target.node, "fadvise of a range", Origin::other_call,
                        [this, target, range](Thread& thread, FileRef& file) {
                          return target.direct ? cachestat_own(kernel_, thread, file, range)
                                               : fadvise_range_own(kernel_, thread, file, range);
                        });
}

Task<Result<>> ModelControl::pass_copies(Target target, std::uint64_t end) {
  keep_descriptors(target);
  return run<void>(target.node, "direct read", Origin::other_call,
                   [this, end](Thread& thread, FileRef& file) { return direct_read_own(kernel_, thread, file, end); });
}

/// The server calls this for the file of its markers, whose pages are not modelled.
Task<Result<>> ModelControl::read_ahead(Target target, std::uint64_t offset) {
  return run<void>(FUSE_ROOT_ID, "marker", Origin::other_call, [this, target, offset](Thread& thread, FileRef&) {
    return read_ahead_own(kernel_, thread, target.node, offset);
  });
}

void ModelControl::keep_descriptors(Target target) {
  struct Kept final : Descriptors {
    explicit Kept(std::shared_ptr<void> of_kernel) : superblock(std::move(of_kernel)) {}
    std::shared_ptr<void> superblock;
  };
  if (target.descriptors != nullptr && !*target.descriptors)
    *target.descriptors = std::make_unique<Kept>(kernel_.superblock);
}

Task<std::vector<std::uint32_t>> ModelControl::find_elsewhere(std::vector<std::uint32_t> threads) {
  std::erase_if(threads, [this](std::uint32_t thread) { return kernel_.threads.living.contains(thread); });
  co_return threads;
}

KernelControl::Fate ModelControl::fate(std::uint32_t thread) const {
  const auto found = kernel_.threads.living.find(thread);
  if (found != kernel_.threads.living.end()) return found->second->fate;
  return kernel_.threads.exited.contains(thread) ? Fate::exited : Fate::alive;
}

/// A thread that stalls uses no CPU time.
std::optional<std::chrono::nanoseconds> ModelControl::cpu_time_if_runnable(std::uint32_t thread) const {
  const auto found = kernel_.threads.living.find(thread);
  if (found == kernel_.threads.living.end() || !found->second->has_unapplied_reply) return std::nullopt;
  return std::chrono::nanoseconds(0);
}

KernelControl::Origin ModelControl::origin(std::uint32_t thread) const {
  const auto found = kernel_.threads.living.find(thread);
  return found != kernel_.threads.living.end() ? found->second->origin : Origin::application;
}

}  // namespace corral::sim
