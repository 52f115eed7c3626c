/// A model of Linux's dentry cache and path walk on a FUSE mount (fs/namei.c, fs/dcache.c, fs/fuse/dir.c). Each
/// function names the one that it follows. Paths have two components, and files are empty and never opened.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>

#include "test/sim/kernel/connection.h"

namespace corral::sim {

class DentryCache {
 public:
  struct Dentry;
  struct Inode {
    Inode(Executor& executor, std::uint64_t the_node) : node(the_node), lock(executor, kExclusive) {}
    const std::uint64_t node;
    std::uint64_t generation = 0;
    fuse_attr attributes{};
    Time valid_until{};
    std::uint64_t version = 0;
    std::uint64_t lookups = 0;
    Semaphore lock;
    std::weak_ptr<Dentry> alias;  ///< of a directory
  };
  using InodeRef = std::shared_ptr<Inode>;
  struct Dentry {
    InodeRef parent;
    std::string name;
    InodeRef inode;
    bool has_lease = false;
  };
  using DentryRef = std::shared_ptr<Dentry>;
  struct Path {
    std::string directory;
    std::string name;
    auto operator<=>(const Path&) const = default;
  };
  /// One system call. It is repeated once after ESTALE, with LOOKUP_REVAL (retry_estale()).
  struct Call {
    Thread& thread;
    bool revalidates = false;
  };

  DentryCache(Threads& threads, Connection& connection);
  ~DentryCache();
  DentryCache(const DentryCache&) = delete;
  DentryCache& operator=(const DentryCache&) = delete;

  /// These two return the owner. The second asks for no attributes of the file, as the check in chmod(2) does not.
  Task<Result<std::uint32_t>> stat(Call call, Path path);
  Task<Result<std::uint32_t>> cached_owner(Call call, Path path);
  /// An empty name stands for the directory. `owner` maps the cached owner to the new one.
  Task<Result<>> chown(Call call, Path path, std::function<std::uint32_t(std::uint32_t)> owner);
  /// The thread's uid becomes the owner.
  Task<Result<>> make(Call call, Path path, bool is_directory);
  Task<Result<>> remove(Call call, Path path);
  Task<Result<>> rename(Call call, Path from, Path to, bool exchange);

  /// Memory pressure evicts some unused dentries. An inotify watch may keep the inode of one.
  void shrink();
  /// Called for each dentry that is unhashed, which would detach the mounts on it.
  std::function<void(const std::string& name)> on_unhashed;

  // For the server's own calls.

  InodeRef find(std::uint64_t node) const;
  /// walk_component(), after may_lookup(). It fails with ENOENT if there is no such name.
  Task<Result<DentryRef>> walk(Call call, InodeRef directory, std::string name);
  /// fuse_do_getattr()
  Task<Result<fuse_attr>> get_attributes(Thread& thread, InodeRef inode);
  /// fuse_reverse_inval_entry()
  Task<void> invalidate_entry(Thread& thread, InodeRef directory, std::string name, bool only_expires);

 private:
  static constexpr std::uint64_t kExclusive = 1000;
  class Lock;

  Task<Result<Connection::Reply>> ask(Thread& thread, std::uint32_t opcode, InodeRef inode, std::string arguments);
  Task<Result<>> check_permission(Thread& thread, InodeRef directory);
  Task<Result<InodeRef>> walk_parent(Call call, std::string directory);
  Task<Result<DentryRef>> walk_path(Call call, Path path);
  Task<Result<DentryRef>> look_up(Call call, InodeRef directory, std::string name, bool is_locked);
  Task<Result<bool>> revalidate(Thread& thread, DentryRef dentry);
  Task<Result<DentryRef>> instantiate(Thread& thread, InodeRef directory, std::string name, fuse_entry_out entry,
                                      std::uint64_t version);
  void change_attributes(Inode& inode, const fuse_attr& attributes, Duration timeout, std::uint64_t version);
  void forget(std::uint64_t node, std::uint64_t count);
  DentryRef hashed(const InodeRef& directory, const std::string& name) const;
  void unhash(const DentryRef& dentry);
  void move(const DentryRef& dentry, InodeRef directory, std::string name);

  Threads& threads_;
  Connection& connection_;
  std::uint64_t last_version_ = 1;
  std::map<std::uint64_t, std::weak_ptr<Inode>> inodes_;
  InodeRef root_;
  std::map<std::pair<std::uint64_t, std::string>, DentryRef> dentries_;  ///< by the parent's node ID, and name
  std::set<std::pair<std::uint64_t, std::string>> in_lookup_;
  Signal looked_up_;
  InodeRef watched_;
};

}  // namespace corral::sim
