#include "test/sim/kernel/served_kernel.h"

#include <sys/stat.h>

#include "test/sim/kernel/model_control.h"

namespace corral::sim {

Task<Result<BlockNo>> ServedKernel::create_file() {
  NewNode file;
  file.mode = S_IFREG | 0644;
  CO_TRY(const Entry entry,
         co_await node->operations().names.create(node->root(), std::string(ModelKernel::kFileName), file, Caller{}));
  node->operations().inodes.forget(entry.attributes.inode, 1);
  co_return entry.attributes.inode;
}

namespace {
Task<Result<>> set_max_background(ModelKernel* kernel, std::size_t limit, std::size_t /*threshold*/) {
  kernel->connection.set_max_background(limit);
  co_return Result<>{};
}
}  // namespace

Task<Result<>> ServedKernel::mount(FrontSettings settings, Pace helpers) {
  settings.grants_leases = false;
  settings.notification_locks = !kernel->rules.skips_absent_names;
  settings.locks_eof_page = kernel->rules.locks_eof_page;
  front = std::make_unique<Front>(kernel->threads.executor, kernel->connection.end(),
                                  std::make_unique<ModelControl>(*kernel, helpers), node->filesystem.get(),
                                  VolumeFacts::of(*node->filesystem), settings, Logger(node->log));
  front->connection().background_slots().set_limit = std::bind_front(set_max_background, kernel.get());
  front->set_file_locks(node->node->file_locks());
  CO_TRY_VOID(front->connection().start());
  Thread thread(kernel->threads, {});
  co_return co_await kernel->mount(thread);
}

Task<Result<>> ServedKernel::unmount() {
  co_await kernel->unmount();
  co_await front->connection().ended();
  CO_TRY_VOID(co_await node->stop());
  front->connection().finish();
  front.reset();
  node.reset();
  co_return Result<>{};
}

std::string ServedKernel::describe_waits() const {
  std::string text = kernel ? kernel->describe() : "";
  if (!node || !node->filesystem) return text;
  for (const std::string& line : node->filesystem->glocks().waiting())
    text += fmt::format("\n    {} {}", kernel->threads.host, line);
  return text;
}

}  // namespace corral::sim
