#include "test/sim/names/dentry_cache.h"

#include <cstdio>

#include <sys/stat.h>

namespace corral::sim {

namespace {
/// fuse_time_to_jiffies(), with HZ=100
Duration kernel_timeout(std::uint64_t seconds, std::uint32_t nanoseconds) {
  using Jiffies = std::chrono::duration<std::int64_t, std::centi>;
  return std::chrono::ceil<Jiffies>(std::chrono::seconds(seconds) + std::chrono::nanoseconds(nanoseconds));
}
}  // namespace

/// A directory's i_rwsem.
class DentryCache::Lock {
 public:
  Lock() = default;
  ~Lock() {
    if (directory_) directory_->lock.release(units_);
  }
  Lock(const Lock&) = delete;
  Lock& operator=(const Lock&) = delete;

  Task<void> take(Thread& thread, InodeRef directory, std::uint64_t units) {
    co_await thread.step("take the directory's lock");
    co_await directory->lock.acquire(units);
    directory_ = std::move(directory);
    units_ = units;
  }

 private:
  InodeRef directory_;
  std::uint64_t units_ = 0;
};

DentryCache::DentryCache(Threads& threads, Connection& connection)
    : threads_(threads),
      connection_(connection),
      root_(std::make_shared<Inode>(threads.executor, FUSE_ROOT_ID)),
      looked_up_(threads.executor) {
  inodes_[FUSE_ROOT_ID] = root_;
  connection_.on_invalidate = [this](std::uint64_t node) {
    const InodeRef inode = find(node);
    if (!inode) return false;
    inode->valid_until = {};
    inode->version = ++last_version_;
    return true;
  };
}

DentryCache::~DentryCache() {
  connection_.on_invalidate = [](std::uint64_t) { return false; };
}

DentryCache::InodeRef DentryCache::find(std::uint64_t node) const {
  const auto found = inodes_.find(node);
  return found != inodes_.end() ? found->second.lock() : nullptr;
}

DentryCache::DentryRef DentryCache::hashed(const InodeRef& directory, const std::string& name) const {
  const auto found = dentries_.find({directory->node, name});
  return found != dentries_.end() ? found->second : nullptr;
}

/// d_invalidate()
void DentryCache::unhash(const DentryRef& dentry) {
  if (hashed(dentry->parent, dentry->name) != dentry) return;
  on_unhashed(dentry->name);
  dentries_.erase({dentry->parent->node, dentry->name});
}

/// __d_move(), which also hashes a dentry that was unhashed
void DentryCache::move(const DentryRef& dentry, InodeRef directory, std::string name) {
  if (hashed(dentry->parent, dentry->name) == dentry) dentries_.erase({dentry->parent->node, dentry->name});
  dentry->parent = std::move(directory);
  dentry->name = std::move(name);
  dentries_[{dentry->parent->node, dentry->name}] = dentry;
}

void DentryCache::forget(std::uint64_t node, std::uint64_t count) {
  connection_.submit({.opcode = FUSE_FORGET, .node = node, .arguments = wire(fuse_forget_in{.nlookup = count})});
}

void DentryCache::shrink() {
  watched_ = nullptr;
  std::erase_if(dentries_, [this](const auto& entry) {
    const DentryRef& dentry = entry.second;
    if (dentry.use_count() != 1 || dentry->parent == root_ || !threads_.random.chance(1, 4)) return false;
    if (threads_.random.chance(1, 2)) watched_ = dentry->inode;
    return true;
  });
}

Task<Result<Connection::Reply>> DentryCache::ask(Thread& thread, std::uint32_t opcode, InodeRef inode,
                                                 std::string arguments) {
  Connection::Reply reply =
      co_await connection_.call(thread, {.opcode = opcode, .node = inode->node, .arguments = std::move(arguments)});
  if (reply.error != 0) co_return fail(reply.error);
  co_return reply;
}

/// fuse_change_attributes()
void DentryCache::change_attributes(Inode& inode, const fuse_attr& attributes, Duration timeout,
                                    std::uint64_t version) {
  if (inode.version > version) return;
  inode.attributes = attributes;
  inode.valid_until = threads_.executor.now() + timeout;
  inode.version = ++last_version_;
}

Task<Result<fuse_attr>> DentryCache::get_attributes(Thread& thread, InodeRef inode) {
  const std::uint64_t version = last_version_;
  CO_TRY(const Connection::Reply reply, co_await ask(thread, FUSE_GETATTR, inode, wire(fuse_getattr_in{})));
  const auto out = reply.as<fuse_attr_out>();
  change_attributes(*inode, out.attr, kernel_timeout(out.attr_valid, out.attr_valid_nsec), version);
  co_return out.attr;
}

/// fuse_permission()
Task<Result<>> DentryCache::check_permission(Thread& thread, InodeRef directory) {
  co_await thread.step("check the permission");
  if (threads_.executor.now() >= directory->valid_until) CO_TRY_VOID(co_await get_attributes(thread, directory));
  co_return Result<>{};
}

/// fuse_dentry_revalidate()
Task<Result<bool>> DentryCache::revalidate(Thread& thread, DentryRef dentry) {
  const std::uint64_t version = last_version_;
  const Result<Connection::Reply> reply = co_await ask(thread, FUSE_LOOKUP, dentry->parent, dentry->name + '\0');
  if (!reply && (reply.error().code() == EINTR || reply.error().code() == ENOMEM))
    co_return std::unexpected(reply.error());
  const auto entry = reply.value_or(Connection::Reply{}).as<fuse_entry_out>();
  Inode& inode = *dentry->inode;
  if (entry.nodeid != inode.node) {
    if (entry.nodeid != 0) forget(entry.nodeid, 1);
    co_return false;
  }
  ++inode.lookups;
  if (entry.generation != inode.generation) co_return false;
  change_attributes(inode, entry.attr, kernel_timeout(entry.attr_valid, entry.attr_valid_nsec), version);
  co_await thread.step("set the dentry's timeout");
  dentry->has_lease = entry.entry_valid != 0;
  co_return true;
}

/// fuse_iget() and d_splice_alias()
Task<Result<DentryCache::DentryRef>> DentryCache::instantiate(Thread& thread, InodeRef directory, std::string name,
                                                              fuse_entry_out entry, std::uint64_t version) {
  InodeRef inode = find(entry.nodeid);
  if (!inode || inode->generation != entry.generation) {
    // fuse_evict_inode()
    const auto evict = [&connection = connection_](Inode* evicted) {
      const std::unique_ptr<Inode> owned(evicted);
      const fuse_forget_in in{.nlookup = owned->lookups};
      connection.submit({.opcode = FUSE_FORGET, .node = owned->node, .arguments = wire(in)});
    };
    inodes_[entry.nodeid] = inode = InodeRef(std::make_unique<Inode>(threads_.executor, entry.nodeid).release(), evict);
    inode->generation = entry.generation;
  }
  ++inode->lookups;
  change_attributes(*inode, entry.attr, kernel_timeout(entry.attr_valid, entry.attr_valid_nsec), version);
  co_await thread.step("add the dentry");
  DentryRef dentry = inode->alias.lock();
  // __d_unalias() only tries the lock of the old parent.
  if (dentry && dentry->parent != directory && dentry->parent->lock.available() == 0) co_return fail(ESTALE);
  if (!dentry) dentry = std::make_shared<Dentry>(Dentry{.parent = directory, .name = name, .inode = inode});
  if (S_ISDIR(entry.attr.mode)) inode->alias = dentry;
  move(dentry, std::move(directory), std::move(name));
  co_await thread.step("set the dentry's timeout");
  dentry->has_lease = entry.entry_valid != 0;
  co_return dentry;
}

/// lookup_fast() and lookup_slow(), or lookup_one_qstr_excl(). The result is null if there is no such name.
Task<Result<DentryCache::DentryRef>> DentryCache::look_up(Call call, InodeRef directory, std::string name,
                                                          bool is_locked) {
  Lock lock;
  const std::pair key(directory->node, name);
  for (;;) {
    co_await call.thread.step("look for the dentry");
    if (const DentryRef dentry = hashed(directory, name)) {
      if (dentry->has_lease && !call.revalidates) co_return dentry;
      CO_TRY(const bool is_valid, co_await revalidate(call.thread, dentry));
      if (is_valid) co_return dentry;
      co_await call.thread.step("invalidate the dentry");
      unhash(dentry);
    } else if (!std::exchange(is_locked, true)) {
      co_await lock.take(call.thread, directory, 1);
    } else if (in_lookup_.insert(key).second) {
      break;
    } else {
      co_await looked_up_.wait();
    }
  }
  const std::uint64_t version = last_version_;
  const Result<Connection::Reply> reply = co_await ask(call.thread, FUSE_LOOKUP, directory, name + '\0');
  Result<DentryRef> found = nullptr;
  if (!reply && reply.error().code() != ENOENT) found = std::unexpected(reply.error());
  if (reply && reply->as<fuse_entry_out>().nodeid != 0)
    found = co_await instantiate(call.thread, directory, name, reply->as<fuse_entry_out>(), version);
  in_lookup_.erase(key);
  looked_up_.notify_all();
  co_return found;
}

Task<Result<DentryCache::DentryRef>> DentryCache::walk(Call call, InodeRef directory, std::string name) {
  CO_TRY_VOID(co_await check_permission(call.thread, directory));
  CO_TRY(DentryRef dentry, co_await look_up(call, directory, name, false));
  if (!dentry) co_return fail(ENOENT);
  co_return dentry;
}

/// filename_parentat()
Task<Result<DentryCache::InodeRef>> DentryCache::walk_parent(Call call, std::string directory) {
  CO_TRY(const DentryRef parent, co_await walk(call, root_, directory));
  CO_TRY_VOID(co_await check_permission(call.thread, parent->inode));
  co_return parent->inode;
}

Task<Result<DentryCache::DentryRef>> DentryCache::walk_path(Call call, Path path) {
  CO_TRY(DentryRef parent, co_await walk(call, root_, path.directory));
  if (path.name.empty()) co_return parent;
  co_return co_await walk(call, parent->inode, path.name);
}

Task<Result<std::uint32_t>> DentryCache::stat(Call call, Path path) {
  CO_TRY(const DentryRef dentry, co_await walk_path(call, path));
  if (threads_.executor.now() < dentry->inode->valid_until) co_return dentry->inode->attributes.uid;
  CO_TRY(const fuse_attr attributes, co_await get_attributes(call.thread, dentry->inode));
  co_return attributes.uid;
}

Task<Result<std::uint32_t>> DentryCache::cached_owner(Call call, Path path) {
  CO_TRY(const DentryRef dentry, co_await walk_path(call, path));
  co_return dentry->inode->attributes.uid;
}

/// fuse_do_setattr()
Task<Result<>> DentryCache::chown(Call call, Path path, std::function<std::uint32_t(std::uint32_t)> owner) {
  CO_TRY(const DentryRef dentry, co_await walk_path(call, path));
  Inode& inode = *dentry->inode;
  Lock lock;
  co_await lock.take(call.thread, dentry->inode, kExclusive);
  fuse_setattr_in in{};
  in.valid = FATTR_UID;
  in.uid = owner(inode.attributes.uid);
  const std::uint64_t version = last_version_;
  CO_TRY(const Connection::Reply reply, co_await ask(call.thread, FUSE_SETATTR, dentry->inode, wire(in)));
  const auto out = reply.as<fuse_attr_out>();
  const Duration timeout = inode.version > version ? Duration{} : kernel_timeout(out.attr_valid, out.attr_valid_nsec);
  change_attributes(inode, out.attr, timeout, last_version_);
  co_return Result<>{};
}

/// filename_create(), may_create() and create_new_entry()
Task<Result<>> DentryCache::make(Call call, Path path, bool is_directory) {
  CO_TRY(const InodeRef parent, co_await walk_parent(call, path.directory));
  Lock lock;
  co_await lock.take(call.thread, parent, kExclusive);
  CO_TRY(const DentryRef existing, co_await look_up({call.thread, true}, parent, path.name, true));
  if (existing) co_return fail(EEXIST);
  CO_TRY_VOID(co_await check_permission(call.thread, parent));
  const std::string in = is_directory
                             ? wire(fuse_mkdir_in{.mode = 0755, .umask = 0})
                             : wire(fuse_mknod_in{.mode = S_IFREG | 0644, .rdev = 0, .umask = 0, .padding = 0});
  const std::uint32_t opcode = is_directory ? FUSE_MKDIR : FUSE_MKNOD;
  CO_TRY(const Connection::Reply reply, co_await ask(call.thread, opcode, parent, in + path.name + '\0'));
  CO_TRY_VOID(co_await instantiate(call.thread, parent, path.name, reply.as<fuse_entry_out>(), last_version_));
  co_return Result<>{};
}

/// do_unlinkat() or do_rmdir(), and may_delete()
Task<Result<>> DentryCache::remove(Call call, Path path) {
  CO_TRY(const InodeRef parent, co_await walk_parent(call, path.directory));
  Lock lock;
  co_await lock.take(call.thread, parent, kExclusive);
  CO_TRY(const DentryRef dentry, co_await look_up(call, parent, path.name, true));
  if (!dentry) co_return fail(ENOENT);
  CO_TRY_VOID(co_await check_permission(call.thread, parent));
  const std::uint32_t opcode = S_ISDIR(dentry->inode->attributes.mode) ? FUSE_RMDIR : FUSE_UNLINK;
  CO_TRY_VOID(co_await ask(call.thread, opcode, parent, path.name + '\0'));
  unhash(dentry);
  co_return Result<>{};
}

/// do_renameat2() and vfs_rename()
Task<Result<>> DentryCache::rename(Call call, Path from, Path to, bool exchange) {
  CO_TRY(const InodeRef old_parent, co_await walk_parent(call, from.directory));
  CO_TRY(const InodeRef new_parent, co_await walk_parent(call, to.directory));
  const bool is_in_order = from.directory <= to.directory;
  const InodeRef first = is_in_order ? old_parent : new_parent;
  const InodeRef second = is_in_order ? new_parent : old_parent;
  std::array<Lock, 2> locks;
  co_await locks[0].take(call.thread, first, kExclusive);
  if (second != first) co_await locks[1].take(call.thread, second, kExclusive);
  CO_TRY(const DentryRef source, co_await look_up(call, old_parent, from.name, true));
  if (!source) co_return fail(ENOENT);
  CO_TRY(const DentryRef target, co_await look_up({call.thread, true}, new_parent, to.name, true));
  if (exchange && !target) co_return fail(ENOENT);
  if (target && target->inode == source->inode) co_return Result<>{};
  CO_TRY_VOID(co_await check_permission(call.thread, old_parent));
  CO_TRY_VOID(co_await check_permission(call.thread, new_parent));
  const fuse_rename2_in in{.newdir = new_parent->node, .flags = exchange ? RENAME_EXCHANGE : 0U, .padding = 0};
  CO_TRY_VOID(co_await ask(call.thread, FUSE_RENAME2, old_parent, wire(in) + from.name + '\0' + to.name + '\0'));
  move(source, new_parent, to.name);
  if (exchange) move(target, old_parent, from.name);
  co_return Result<>{};
}

Task<void> DentryCache::invalidate_entry(Thread& thread, InodeRef directory, std::string name, bool only_expires) {
  Lock lock;
  co_await lock.take(thread, directory, kExclusive);
  if (const DentryRef dentry = hashed(directory, name)) {
    if (!only_expires) unhash(dentry);
    dentry->has_lease = false;
  }
}

}  // namespace corral::sim
