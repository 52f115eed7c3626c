#include "fs/fuse/requests/name_requests.h"

#include <cstring>
#include <tuple>

#include <dirent.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <sys/stat.h>

#include "fs/fuse/cache/file_change.h"
#include "fs/fuse/requests/durability.h"
#include "fs/fuse/requests/open_permission.h"

namespace corral {

/// "." and ".." come from file handles (NFS, open_by_handle_at); paths are walked by the kernel.
Task<Result<Entry>> NameRequests::look_up(BlockNo directory, std::string name) {
  if (name == ".") return context_.operations().names.lookup_handle(directory, std::nullopt);
  if (name == "..") return context_.operations().names.lookup_parent(directory);
  return context_.operations().names.lookup(directory, std::move(name));
}

void NameRequests::take_back(const Entry& entry) {
  context_.references.forget(context_.filesystem, context_.numbers.to_node(entry.attributes.inode), 1);
}

/// A node sees its reads fail before it knows that it has lost the disk, and EIO would detach mounts
/// (protocol::lookup_failure()). A renewed lease proves that the error was real.
Task<void> NameRequests::outlive_lease() {
  const LockSpace& locks = context_.filesystem->glocks().lock_space();
  const Time lease_end = locks.certain_until();
  while (!context_.caches.context().cut_off && !context_.filesystem->volume().withdrawn &&
         !CancellationToken::is_cancelled() && !(locks.certain() && context_.executor.now() > lease_end))
    co_await context_.executor.sleep_for(std::chrono::milliseconds(100));
}

/// The server's own calls must not wait for a glock, and want to know what the kernel has, not to load anything.
void NameRequests::reply_to_own_lookup(Request& request) {
  const std::string_view name = request.name(0);
  if (name == "." || name == "..") return request.fail(ESTALE);
  const std::optional<BlockNo> inode = context_.caches.leases().note_own_lookup(
      {context_.inode_of(request), name}, context_.control.origin(request.header().pid));
  if (!inode) return request.fail(protocol::lookup_failure(context_.minor));
  const InodeRef known = context_.filesystem->inodes().find(*inode);
  const KnownToKernel* cached = context_.caches.find(*inode);
  // The inode was freed while this node had no locks.
  if (known == nullptr || known->lookups == 0 || cached == nullptr) return request.fail(ENOENT);
  // The reply repeats the dentry with the timeout 0. The invalidation makes the kernel discard its attributes.
  Entry entry;
  entry.attributes.inode = *inode;
  entry.attributes.generation = known->formal_number();
  entry.attributes.mode = cached->permissions.mode;
  entry.attributes.uid = cached->permissions.uid;
  entry.attributes.gid = cached->permissions.gid;
  entry.attributes.size_bytes = cached->size.expected();
  entry.attributes.nlink = 1;
  ++known->lookups;
  context_.channel.invalidate_attributes(context_.numbers.to_node(*inode));
  request.succeed_with(context_.encode(entry, {}));
}

Task<void> NameRequests::lookup(Request request) {
  if (context_.is_own(request)) co_return reply_to_own_lookup(request);
  const std::string name(request.name(0));
  Result<Entry> entry = co_await look_up(context_.inode_of(request), name);
  scans_.looked_up(context_.filesystem->glocks(), context_.inode_of(request));
  if (!entry && entry.error().code() == ENOENT)
    co_return request.succeed_with(encode_absent({.names_seconds = context_.caches.name_timeout()}));
  if (!entry && entry.error().kind() == ErrorKind::device && context_.caches.shared()) co_await outlive_lease();
  if (!entry) co_return context_.refuse(request, entry.error());
  Validity validity{.names_seconds = context_.caches.tell_name({context_.inode_of(request), name}, entry->attributes,
                                                               request.header().pid)};
  if (context_.caches.needs_preparing(entry->attributes)) {
    // After an error the reply still confirms the dentry. An error reply would invalidate it.
    const Result<Attributes> prepared = co_await context_.caches.prepare(entry->attributes, false);
    if (prepared) entry->attributes = *prepared;
    const std::uint64_t seconds = context_.caches.tell(entry->attributes);
    validity.attributes = std::chrono::seconds(prepared ? seconds : 0);
  } else {
    validity.attributes = std::chrono::seconds(context_.caches.tell(entry->attributes));
  }
  // The same call then sends a GETATTR, which proves that its thread has applied the lease.
  const bool gives_lease = context_.caches.shared() && validity.names_seconds != 0;
  if (gives_lease) {
    validity.attributes = {};
  } else if (S_ISDIR(entry->attributes.mode) && context_.caches.context().grants_leases &&
             context_.caches.leases().attribute_timeout(entry->attributes.inode) > Duration{}) {
    // A jiffy spares the rest of this walk a GETATTR.
    validity.attributes = std::max(validity.attributes, Validity::kJiffy);
  }
  request.succeed_with(context_.encode(*entry, validity));
}

Task<void> NameRequests::reply_new_entry(Request request, std::string name, Result<Entry> entry) {
  if (!entry) co_return context_.refuse(request, entry.error());
  const BlockNo directory = context_.inode_of(request);
  const std::uint64_t names_seconds = context_.caches.name_timeout();
  const KernelCaches::Stamp stamp = context_.caches.now();
  context_.caches.note_created(entry->attributes, directory);
  context_.losses.created({entry->attributes.inode, entry->attributes.generation}, directory, name, false);
  if (Result<> stable = co_await make_durable(context_, request, entry->attributes.inode); !stable) {
    take_back(*entry);
    co_return context_.refuse(request, stable.error());
  }
  request.succeed_with(context_.encode(
      *entry, {names_seconds, std::chrono::seconds(context_.caches.tell_unconditionally(entry->attributes, stamp))}));
}

Task<void> NameRequests::make_node(Request request) {
  auto in = request.fixed<fuse_mknod_in>();
  DeviceNumber device = decode_device(in.rdev);
  NewNode node{
      .mode = in.mode, .device_major = device.major, .device_minor = device.minor, .symlink_target = std::string()};
  std::string name(request.name(sizeof(in)));
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, in.umask));
  co_await reply_new_entry(std::move(request), std::move(name), std::move(entry));
}

Task<void> NameRequests::make_directory(Request request) {
  auto in = request.fixed<fuse_mkdir_in>();
  NewNode node;
  node.mode = S_IFDIR | (in.mode & 07777);
  std::string name(request.name(sizeof(in)));
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, in.umask));
  co_await reply_new_entry(std::move(request), std::move(name), std::move(entry));
}

Task<void> NameRequests::make_symlink(Request request) {
  std::string name(request.name(0));
  NewNode node;
  node.mode = S_IFLNK | 0777;
  node.symlink_target = request.name(name.size() + 1);
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, 0));
  co_await reply_new_entry(std::move(request), std::move(name), std::move(entry));
}

/// The kernel holds the inode lock, and applies the attributes in the reply unconditionally (fuse_link()).
Task<void> NameRequests::make_link(Request request) {
  auto in = request.fixed<fuse_link_in>();
  const std::string name(request.name(sizeof(in)));
  const BlockNo inode = context_.numbers.to_inode(in.oldnodeid);
  std::optional<FileChange> change;
  if (auto file = context_.caches.tracked_file(inode))
    change.emplace(std::move(file), InodeLock::Holder{.unique = request.header().unique, .locked_page = {}});
  Result<Entry> entry = co_await context_.operations().names.link(inode, context_.inode_of(request), name);
  Result<> done = entry ? co_await make_durable(context_, request, inode) : std::unexpected(entry.error());
  if (change && done) {
    const Result<Attributes> attributes = co_await change->finish_with_attributes();
    if (attributes)
      entry->attributes = *attributes;
    else
      done = std::unexpected(attributes.error());
  } else if (change) {
    co_await change->finish(0, true, false);
  }
  if (!done) {
    if (entry) take_back(*entry);
    co_return context_.refuse(request, done.error());
  }
  const std::uint64_t seconds = context_.caches.tell_unconditionally(entry->attributes, context_.caches.now());
  request.succeed_with(context_.encode(
      *entry, {context_.caches.name_timeout(), std::chrono::seconds(context_.caches.shared() ? 0 : seconds)}));
}

Task<void> NameRequests::reply_created(Request request, std::string_view name, Result<Entry> entry, fuse_create_in how,
                                       bool is_new) {
  if (!entry) co_return context_.refuse(request, entry.error());
  const BlockNo inode = entry->attributes.inode;
  const BlockNo directory = context_.inode_of(request);
  const std::uint64_t names_seconds = name.empty() ? 0 : context_.caches.name_timeout();
  const KernelCaches::Stamp stamp = context_.caches.now();
  context_.caches.note_created(entry->attributes, directory);
  Result<fuse_open_out> opened =
      co_await files_.open_file(inode, how.flags, request.header().pid, is_new ? Opening::created : Opening::found);
  if (opened) {
    if (Result<> stable = co_await make_durable(context_, request, inode); !stable) {
      files_.close_file(inode, how.flags, opened->fh);
      opened = std::unexpected(std::move(stable).error());
    }
  }
  if (!opened) {
    take_back(*entry);
    co_return context_.refuse(request, opened.error());
  }
  request.succeed_with(
      context_.encode(*entry, {names_seconds,
                               std::chrono::seconds(context_.caches.tell_unconditionally(entry->attributes, stamp))}),
      *opened);
}

Task<Result<>> NameRequests::read_permissions(BlockNo directory, OpenAttempt& attempt) {
  AttributeOperations& attributes = context_.operations().attributes;
  CO_TRY(attempt.directory, co_await attributes.get(directory));
  attempt.acl.reset();
  if (!context_.settings.acl) co_return Result<>{};
  const Result<std::vector<std::byte>> acl =
      co_await attributes.get_xattr(attempt.file.inode, "system.posix_acl_access");
  if (!acl && acl.error().code() == ENODATA) co_return Result<>{};
  CO_TRY_VOID(acl);
  CO_TRY(attempt.acl, Acl::parse(*acl));
  co_return Result<>{};
}

/// Looks up the file that a CREATE has met, and checks the caller's permission to open it.
Task<Result<Entry>> NameRequests::find_and_check(const Request& request, const std::string& name) {
  const BlockNo directory = context_.inode_of(request);
  OpenAttempt attempt;
  attempt.caller = caller_of(request, 0);
  attempt.flags = request.fixed<fuse_create_in>().flags;
  attempt.may_be_idmapped = (context_.agreed & protocol::kAllowIdmap) != 0;
  const auto identity = [](const Attributes& file) {
    return std::tuple(file.inode, file.generation, file.mode, file.uid, file.gid);
  };
  // The reply may be cached, so the lookup comes last. Another node may replace the file while its ACL is read.
  Result<Entry> entry = co_await context_.operations().names.lookup(directory, name);
  while (entry && S_ISREG(entry->attributes.mode) && identity(entry->attributes) != identity(attempt.file)) {
    if (owner_may_open(attempt.caller, attempt.flags, entry->attributes)) co_return entry;
    const Entry earlier = *entry;
    attempt.file = earlier.attributes;
    if (const Result<> read = co_await read_permissions(directory, attempt))
      entry = co_await context_.operations().names.lookup(directory, name);
    else
      entry = std::unexpected(read.error());
    take_back(earlier);
  }
  if (!entry) co_return entry;
  Result<> allowed = fail(S_ISDIR(entry->attributes.mode) ? EISDIR : ESTALE);
  if (S_ISREG(entry->attributes.mode)) {
    read_host_facts(attempt);
    allowed = check_open(attempt);
  }
  if (allowed) co_return entry;
  take_back(*entry);
  co_return std::unexpected(allowed.error());
}

/// Another node has created the file between the kernel's LOOKUP and its CREATE. After a CREATE the kernel checks no
/// permissions, and applies the attributes without the inode lock. ESTALE makes it repeat the path walk and open the
/// file normally, but only once (do_filp_open()). So a race between creators is handled here.
Task<Result<Entry>> NameRequests::find_created_elsewhere(const Request& request, const std::string& name) {
  const BlockNo directory = context_.inode_of(request);
  CO_TRY(const Entry entry, co_await find_and_check(request, name));
  const Attributes& found = entry.attributes;
  if (!context_.caches.is_known(found.inode)) {
    if ((request.fixed<fuse_create_in>().flags & O_TRUNC) == 0 || found.size_bytes == 0) co_return entry;
    if (const Result<Attributes> truncated = co_await truncate_unknown(directory, found)) co_return Entry{*truncated};
  }
  take_back(entry);
  co_return fail(ESTALE);
}

/// O_TRUNC for a file of which this kernel caches nothing, so that only the other nodes have to follow.
Task<Result<Attributes>> NameRequests::truncate_unknown(BlockNo directory, Attributes found) {
  // The kernel decides whether a truncate clears these bits.
  if ((found.mode & (S_ISUID | S_ISGID)) != 0) co_return fail(ESTALE);
  context_.caches.note_created(found, directory);
  const std::shared_ptr<CachedFile> file = context_.caches.file(found.inode);
  FileChange change(file, std::nullopt);
  const Result<std::uint64_t> before = co_await change.begin_truncate(0);
  AttributeChange to_empty;
  to_empty.size_bytes = 0;
  const Result<Attributes> changed =
      before ? co_await context_.operations().attributes.set(found.inode, to_empty, Caller{})
             : std::unexpected(before.error());
  // A truncate that fails halfway has still set the size.
  if (before) change.resized(*before, 0);
  co_await change.publish();
  CO_TRY_VOID(changed);
  CO_TRY(found, co_await file->attributes());
  // The kernel may have found the file meanwhile, by another name.
  if (context_.filesystem->inodes().find(found.inode)->lookups != 1) co_return fail(ESTALE);
  co_return found;
}

Task<void> NameRequests::create(Request request) {
  auto in = request.fixed<fuse_create_in>();
  const std::string name(request.name(sizeof(in)));
  NewNode node;
  node.mode = in.mode;
  Result<Entry> entry;
  bool is_new = false;
  // Another node may remove its file again before this one has found it.
  do {
    entry = co_await context_.operations().names.create(context_.inode_of(request), name, node,
                                                        caller_of(request, in.umask));
    is_new = entry.has_value();
    if (is_new || entry.error().code() != EEXIST || (in.flags & O_EXCL) != 0) break;
    entry = co_await find_created_elsewhere(request, name);
  } while (!entry && entry.error().code() == ENOENT);
  if (is_new)
    context_.losses.created({entry->attributes.inode, entry->attributes.generation}, context_.inode_of(request), name,
                            (in.flags & (O_TRUNC | O_EXCL)) == 0);
  in.flags &= ~static_cast<std::uint32_t>(O_TRUNC);
  co_await reply_created(std::move(request), name, std::move(entry), in, is_new);
}

Task<void> NameRequests::create_unnamed(Request request) {
  auto in = request.fixed<fuse_create_in>();
  Result<Entry> entry = co_await context_.operations().names.create_unnamed(context_.inode_of(request), in.mode,
                                                                            caller_of(request, in.umask));
  in.flags &= ~static_cast<std::uint32_t>(O_TRUNC);
  co_await reply_created(std::move(request), {}, std::move(entry), in, true);
}

Task<void> NameRequests::unlink(Request request) {
  context_.caches.links().removing(context_.inode_of(request), request.header().pid);
  NameOperations::Survivor survivor;
  Result<> done =
      co_await context_.operations().names.unlink(context_.inode_of(request), std::string(request.name(0)), &survivor);
  if (done) context_.caches.leases().removed(request.header(), {{context_.inode_of(request), request.name(0)}});
  if (survivor.nlink != 0) co_await context_.caches.name_removed(survivor);
  co_await reply_when_durable(context_, std::move(request), std::move(done));
}

Task<void> NameRequests::remove_directory(Request request) {
  Result<> done =
      co_await context_.operations().names.remove_directory(context_.inode_of(request), std::string(request.name(0)));
  if (done) context_.caches.leases().removed(request.header(), {{context_.inode_of(request), request.name(0)}});
  co_await reply_when_durable(context_, std::move(request), std::move(done));
}

Task<void> NameRequests::rename(Request request) {
  std::uint64_t new_node = request.fixed<fuse_rename_in>().newdir;
  co_await rename_to(std::move(request), new_node, 0, sizeof(fuse_rename_in));
}

Task<void> NameRequests::rename_with_flags(Request request) {
  auto in = request.fixed<fuse_rename2_in>();
  co_await rename_to(std::move(request), in.newdir, in.flags, sizeof(in));
}

Task<void> NameRequests::rename_to(Request request, std::uint64_t new_node, std::uint32_t flags, std::size_t names_at) {
  RenameMode mode = RenameMode::replace;
  std::optional<Whiteout> whiteout;
  if ((flags & RENAME_WHITEOUT) != 0) whiteout = Whiteout{caller_of(request, 0)};
  flags &= ~std::uint32_t{RENAME_WHITEOUT};
  if (flags == RENAME_NOREPLACE) {
    mode = RenameMode::no_replace;
  } else if (flags == RENAME_EXCHANGE && !whiteout) {
    mode = RenameMode::exchange;
  } else if (flags != 0) {
    co_return context_.refuse(request, Error(EINVAL));
  }
  std::string old_name(request.name(names_at));
  std::string new_name(request.name(names_at + old_name.size() + 1));
  BlockNo new_directory = context_.numbers.to_inode(new_node);
  if (mode == RenameMode::replace) context_.caches.links().removing(new_directory, request.header().pid);
  NameOperations::Survivor survivor;
  Result<> done = co_await context_.operations().names.rename(context_.inode_of(request), old_name, new_directory,
                                                              new_name, mode, whiteout, &survivor);
  const DentryLeases::Name from{context_.inode_of(request), old_name};
  const DentryLeases::Name to{new_directory, new_name};
  if (done) context_.caches.leases().removed(request.header(), {from, to});
  if (survivor.nlink != 0) co_await context_.caches.name_removed(survivor);
  if (done) co_await context_.caches.leases().moved(request.header().pid, from, to, mode == RenameMode::exchange);
  co_await reply_when_durable(context_, std::move(request), std::move(done));
}

Task<void> NameRequests::read_link(Request request) {
  Result<std::string> target = co_await context_.operations().names.read_link(context_.inode_of(request));
  if (!target) co_return context_.refuse(request, target.error());
  BlockNo inode = context_.inode_of(request);
  request.succeed_with_bytes(std::as_bytes(std::span(*target)));
  co_await context_.operations().attributes.accessed(inode);
}

Task<void> NameRequests::reply_listing(Request request, const DirectoryListing& listing) {
  const BlockNo directory = context_.inode_of(request);
  const bool leaves_a_time =
      context_.settings.directory_atime && (request.fixed<fuse_read_in>().flags & O_NOATIME) == 0;
  if (listing.bytes().empty())
    co_await context_.caches.listings().before_end(directory, request.fixed<fuse_read_in>().fh);
  request.succeed_with_bytes(listing.bytes());
  if (leaves_a_time) co_await context_.operations().attributes.accessed(directory);
}

Task<void> NameRequests::list(Request request) {
  auto in = request.fixed<fuse_read_in>();
  DirectoryListing listing(std::min(in.size, kMaxFuseTransferBytes));
  std::size_t entries = 0;
  auto add = [&](std::string_view name, const DirectoryEntry& entry, DirectoryCookie next) {
    ++entries;
    return listing.add(name, entry.address, entry.type, next);
  };
  Result<> listed = co_await context_.operations().names.list(context_.inode_of(request), in.offset, add);
  if (!listed) co_return context_.refuse(request, listed.error());
  if (context_.caches.shared())
    scans_.listed(context_.filesystem->glocks(), context_.inode_of(request), entries, in.offset == 0);
  co_await reply_listing(std::move(request), listing);
}

Task<void> NameRequests::list_plus(Request request) {
  auto in = request.fixed<fuse_read_in>();
  DirectoryListing listing(std::min(in.size, kMaxFuseTransferBytes));
  // Only single-node mounts get this request, and their dentries and attributes never expire.
  auto add = [this, &listing](std::string_view name, Entry entry, DirectoryCookie next) {
    const auto type = static_cast<std::uint8_t>(IFTODT(entry.attributes.mode));
    // Only what the kernel gets may be recorded as told.
    if (entry.attributes.generation == 0 || !listing.has_room_for_plus(name))
      return listing.add_plus(name, entry.attributes.inode, type, nullptr, next);
    const Validity validity{.names_seconds = context_.caches.name_timeout(),
                            .attributes = std::chrono::seconds(context_.caches.tell(entry.attributes))};
    const fuse_entry_out head = context_.encode(entry, validity);
    return listing.add_plus(name, entry.attributes.inode, type, &head, next);
  };
  Result<> listed = co_await context_.operations().names.list_plus(context_.inode_of(request), in.offset, add);
  if (!listed) co_return context_.refuse(request, listed.error());
  co_await reply_listing(std::move(request), listing);
}

}  // namespace corral
