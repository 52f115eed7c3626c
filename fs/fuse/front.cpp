#include "fs/fuse/front.h"

#include "fs/fuse/kernel/linux_control.h"

namespace corral {

Front::Front(Executor& executor, std::shared_ptr<const KernelEnd> kernel, std::unique_ptr<KernelControl> control,
             Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings, Logger log)
    : control_(std::move(control)),
      context_(executor, std::move(kernel), *control_, filesystem, volume, settings, std::move(log)) {}

Front::~Front() = default;

std::unique_ptr<Front> Front::on_device(EventLoop& loop, const std::shared_ptr<const FuseDevice>& device,
                                        Filesystem* filesystem, const VolumeFacts& volume, FrontSettings settings,
                                        Logger log) {
  auto control = std::make_unique<LinuxControl>(loop, device);
  LinuxControl& observed = *control;
  auto front = std::make_unique<Front>(loop.executor(), device, std::move(control), filesystem, volume, settings,
                                       std::move(log));
  observed.observe_calls([&context = front->context_](std::uint64_t node, bool begins) {
    context.ledger.note_call(context.numbers.to_inode(node), begins);
  });
  observed.on_blocked_open = [&context = front->context_](std::uint64_t node) {
    context.caches.context().note_blocked_open(context.numbers.to_inode(node));
  };
  return front;
}

Task<Result<GlockHolder>> Front::own_data(BlockNo inode) {
  const GlockRef glock = context_.filesystem->glocks().get(GlockType::data, inode.value);
  co_return co_await glock->acquire(GlockMode::deferred);
}

Task<void> Front::drop_pages(BlockNo inode) {
  if (!context_.caches.is_known(inode)) co_return;
  const std::shared_ptr<CachedFile> file = context_.caches.file(inode);
  if ((context_.agreed & FUSE_WRITEBACK_CACHE) != 0) file->pages().note_cached(ByteRange{});
  co_await file->drop_pages();
}

}  // namespace corral
