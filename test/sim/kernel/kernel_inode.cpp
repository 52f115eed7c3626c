#include "test/sim/kernel/kernel_inode.h"

namespace corral::sim {

Task<Mutex::Guard> KernelInode::lock(Thread& thread) {
  co_await thread.step("take the inode lock");
  Mutex::Guard guard = co_await rwsem.lock();
  while (parallel_writes != 0)
    co_await no_parallel_writes.wait();
  co_await thread.step("use the inode lock");
  co_return guard;
}

Task<bool> KernelInode::begin_parallel_write(Thread& thread, std::uint64_t end) {
  co_await thread.step("share the inode lock");
  const Mutex::Guard passing = co_await rwsem.lock();
  if (caching_files != 0 || end > size) co_return false;
  ++parallel_writes;
  co_return true;
}

void KernelInode::end_parallel_write() {
  if (--parallel_writes == 0) no_parallel_writes.notify_all();
}

Task<void> KernelInode::begin_caching(Thread& thread, OpenFile& file) {
  if (std::exchange(file.caches, true)) co_return;
  ++caching_files;
  while (parallel_writes != 0) {
    thread.where = "wait for parallel writes";
    co_await no_parallel_writes.wait();
  }
}

void KernelInode::set_size(std::uint64_t to, std::string_view why) {
  if (to != size) threads.trace.line(threads.host, "inode", "i_size {} -> {} by {}", size, to, why);
  size = to;
}

void KernelInode::take_attributes(const fuse_attr& attributes, std::uint64_t valid_seconds) {
  version = ++last_version;
  stale = 0;
  valid_until = threads.executor.now() + std::chrono::seconds(valid_seconds);
  mode = attributes.mode;
}

void KernelInode::note_write(std::uint64_t end) {
  version = ++last_version;
  set_size(std::max(size, end), "a write");
  stale |= kTimes | kSize;
}

void KernelInode::note_short_read(std::uint64_t end, std::uint64_t version_at_request) {
  if (version_at_request < version || end >= size || size_unstable) return;
  version = ++last_version;
  set_size(end, "a short READ");
}

void KernelInode::invalidate_attributes() {
  version = ++last_version;
  stale = kAll;
}

void KernelInode::put(const FileRef& file) {
  if (--file->references != 0) return;
  const fuse_release_in in{.fh = file->handle,
                           .flags = file->flags,
                           .release_flags = file->flocked ? FUSE_RELEASE_FLOCK_UNLOCK : 0U,
                           .lock_owner = file->flocked ? file->address : 0};
  connection.submit({.opcode = FUSE_RELEASE,
                     .node = node,
                     .arguments = wire(in),
                     .background = true,
                     .end = [this, kept = std::move(file->until_released)](const Connection::Reply&) { --users; }});
}

}  // namespace corral::sim
