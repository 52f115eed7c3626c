#include "test/sim/names/dentry_control.h"

namespace corral::sim {

namespace {
Task<Result<bool>> notify_entries(DentryCache& cache, std::vector<std::string> names, bool only_expires, Thread& thread,
                                  DentryCache::InodeRef directory) {
  for (const std::string& name : names)
    co_await cache.invalidate_entry(thread, directory, name, only_expires);
  co_return true;
}

Task<Result<bool>> force_getattr(DentryCache& cache, Thread& thread, DentryCache::InodeRef inode) {
  CO_TRY_VOID(co_await cache.get_attributes(thread, inode));
  co_return true;
}
}  // namespace

Task<Result<bool>> DentryControl::run(std::uint64_t node, Origin origin, Body body) {
  if (process_->has_stopped) co_return fail(ENOTCONN);
  auto thread = std::make_unique<Thread>(threads_, pace_);
  thread->call = "a call of the server";
  const auto outcome = std::make_shared<Outcome::element_type>(threads_.executor);
  process_->origins[thread->id] = origin;
  process_->calls[thread->id] = outcome;
  helpers_.spawn(help(process_, std::move(thread), cache_, node, std::move(body)));
  co_return co_await outcome->wait();
}

Task<void> DentryControl::help(std::shared_ptr<Process> process, std::unique_ptr<Thread> thread, DentryCache& cache,
                               std::uint64_t node, Body body) {
  co_await thread->step("find the inode");
  Result<bool> result = fail(ESTALE);
  if (const DentryCache::InodeRef inode = cache.find(node)) result = co_await body(*thread, inode);
  co_await thread->step("return");
  process->origins.erase(thread->id);
  if (const auto call = process->calls.extract(thread->id)) call.mapped()->set(std::move(result));
}

Task<void> DentryControl::invalidate_entries(std::uint64_t directory, std::vector<std::string> names) {
  const Body body = std::bind_front(notify_entries, std::ref(cache_), std::move(names), false);
  static_cast<void>(co_await run(directory, Origin::other_call, body));
}

Task<Result<>> DentryControl::expire_entries(std::uint64_t directory, std::vector<std::string> names) {
  const Body body = std::bind_front(notify_entries, std::ref(cache_), std::move(names), true);
  CO_TRY_VOID(co_await run(directory, Origin::other_call, body));
  co_return Result<>{};
}

Task<Result<KernelControl::Seen>> DentryControl::peek(Target target) {
  co_await threads_.executor.yield();
  const DentryCache::InodeRef inode = cache_.find(target.node);
  if (!inode) co_return fail(ESTALE);
  const fuse_attr& found = inode->attributes;
  co_return Seen{.size = found.size, .permissions = {found.mode, found.uid, found.gid}, .nlink = found.nlink};
}

Task<Result<>> DentryControl::refresh(Target target) {
  const Body body = std::bind_front(force_getattr, std::ref(cache_));
  CO_TRY_VOID(co_await run(target.node, Origin::refresh, body));
  co_return Result<>{};
}

Task<Result<bool>> DentryControl::walk_twice(std::shared_ptr<Process> process, DentryCache& cache, std::string name,
                                             std::uint64_t inode, Thread& thread, DentryCache::InodeRef directory) {
  const Result<DentryCache::DentryRef> held = co_await cache.walk({thread}, directory, name);
  if (!held) co_return false;
  if ((*held)->inode->attributes.ino != inode) co_return true;
  process->origins[thread.id] = Origin::stale_walk;
  const Result<DentryCache::DentryRef> again = co_await cache.walk({thread}, directory, name);
  if (!again && again.error().code() == ESTALE) static_cast<void>(co_await cache.walk({thread, true}, directory, name));
  co_return false;
}

Task<Result<bool>> DentryControl::revalidate(Target directory, std::string name, std::uint64_t inode) {
  return run(directory.node, Origin::other_call,
             std::bind_front(walk_twice, process_, std::ref(cache_), std::move(name), inode));
}

KernelControl::Origin DentryControl::origin(std::uint32_t thread) const {
  const auto found = process_->origins.find(thread);
  return found != process_->origins.end() ? found->second : Origin::application;
}

Task<std::vector<std::uint32_t>> DentryControl::find_elsewhere(std::vector<std::uint32_t> threads) {
  std::erase_if(threads, [this](std::uint32_t thread) { return threads_.living.contains(thread); });
  co_return threads;
}

void DentryControl::abandon_system_calls() {
  for (const auto& [thread, outcome] : std::exchange(process_->calls, {}))
    outcome->set(fail(ENOTCONN));
}

void DentryControl::stop() {
  process_->has_stopped = true;
  abandon_system_calls();
}

}  // namespace corral::sim
