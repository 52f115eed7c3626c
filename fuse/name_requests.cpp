#include "fuse/name_requests.h"

#include <cstring>

#include <dirent.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <sys/stat.h>

namespace corral {

/// "." and ".." come from file handles (NFS, open_by_handle_at); paths are walked by the kernel.
Task<Result<Entry>> NameRequests::look_up(BlockNo directory, std::string name) {
  if (name == ".") return context_.operations().names.lookup_handle(directory, std::nullopt);
  if (name == "..") return context_.operations().names.lookup_parent(directory);
  return context_.operations().names.lookup(directory, std::move(name));
}

Task<void> NameRequests::lookup(Request request) {
  const std::string name(request.name(0));
  const BlockNo directory = context_.inode_of(request);
  Result<Entry> entry = co_await look_up(directory, name);
  while (entry && context_.caches.pages().is_dropping(entry->attributes.inode)) {
    co_await context_.caches.pages().data_dropped(entry->attributes.inode);
    context_.operations().inodes.forget(entry->attributes.inode, 1);
    entry = co_await look_up(directory, name);
  }
  if (entry) {
    fuse_entry_out out = context_.encode(*entry, directory, request.begun());
    out.entry_valid = context_.caches.lookup_seconds(directory, name, entry->attributes.inode);
    request.succeed_with(out);
  } else if (entry.error().code() == ENOENT) {
    request.succeed_with(encode_absent(
        {.names_seconds = context_.caches.lookup_seconds(directory, name, BlockNo(0)), .attributes_seconds = 0}));
  } else {
    context_.refuse(request, entry.error());
  }
}

Task<void> NameRequests::answer_new_entry(Request request, std::string name, Result<Entry> entry, bool inode_is_new) {
  if (!entry) co_return context_.refuse(request, entry.error());
  context_.caches.promises().changed(context_.inode_of(request), name);
  const KernelCaches::Stamp stamp = context_.caches.now();
  if (Result<> stable = co_await context_.stable_names(context_.inode_of(request)); !stable) {
    context_.operations().inodes.forget(entry->attributes.inode, 1);
    co_return context_.refuse(request, stable.error());
  }
  request.succeed_with(context_.encode_made(*entry, context_.inode_of(request), inode_is_new, stamp));
}

Task<void> NameRequests::make_node(Request request) {
  auto in = request.fixed<fuse_mknod_in>();
  DeviceNumber device = decode_device(in.rdev);
  NewNode node{
      .mode = in.mode, .device_major = device.major, .device_minor = device.minor, .symlink_target = std::string()};
  std::string name(request.name(sizeof(in)));
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, in.umask));
  co_await answer_new_entry(std::move(request), std::move(name), std::move(entry), true);
}

Task<void> NameRequests::make_directory(Request request) {
  auto in = request.fixed<fuse_mkdir_in>();
  NewNode node;
  node.mode = S_IFDIR | (in.mode & 07777);
  std::string name(request.name(sizeof(in)));
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, in.umask));
  co_await answer_new_entry(std::move(request), std::move(name), std::move(entry), true);
}

Task<void> NameRequests::make_symlink(Request request) {
  std::string name(request.name(0));
  NewNode node;
  node.mode = S_IFLNK | 0777;
  node.symlink_target = request.name(name.size() + 1);
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, 0));
  co_await answer_new_entry(std::move(request), std::move(name), std::move(entry), true);
}

Task<void> NameRequests::make_link(Request request) {
  auto in = request.fixed<fuse_link_in>();
  std::string name(request.name(sizeof(in)));
  Result<Entry> entry = co_await context_.operations().names.link(context_.numbers.to_inode(in.oldnodeid),
                                                                  context_.inode_of(request), name);
  co_await answer_new_entry(std::move(request), std::move(name), std::move(entry), false);
}

Task<void> NameRequests::answer_created(Request request, Result<Entry> entry, fuse_create_in how, bool is_new) {
  if (!entry) co_return context_.refuse(request, entry.error());
  const KernelCaches::Stamp stamp = context_.caches.now();
  BlockNo inode = entry->attributes.inode;
  Result<fuse_open_out> opened =
      co_await files_.open_file(inode, how.flags, how.open_flags, caller_of(request, how.umask), is_new);
  if (opened) {
    if (Result<> stable = co_await context_.stable_names(context_.inode_of(request)); !stable) {
      files_.close_file(inode, how.flags, opened->fh);
      opened = std::unexpected(std::move(stable).error());
    }
  }
  if (!opened) {
    context_.operations().inodes.forget(inode, 1);
    co_return context_.refuse(request, opened.error());
  }
  request.succeed_with(context_.encode_made(*entry, context_.inode_of(request), is_new, stamp), *opened);
}

Task<void> NameRequests::create(Request request) {
  auto in = request.fixed<fuse_create_in>();
  std::string name(request.name(sizeof(in)));
  NewNode node;
  node.mode = in.mode;
  Result<Entry> entry = co_await context_.operations().names.create(context_.inode_of(request), name, std::move(node),
                                                                    caller_of(request, in.umask));
  const bool is_new = entry.has_value();
  if (is_new) {
    context_.caches.promises().changed(context_.inode_of(request), name);
    in.flags &= ~static_cast<std::uint32_t>(O_TRUNC);
  } else if (entry.error().code() == EEXIST && (in.flags & O_EXCL) == 0) {
    // Another process or node has made the name first: then it is an open of what exists.
    entry = co_await context_.operations().names.lookup(context_.inode_of(request), name);
    if (entry && !S_ISREG(entry->attributes.mode)) {
      context_.operations().inodes.forget(entry->attributes.inode, 1);
      entry = fail(EEXIST);
    }
  }
  co_await answer_created(std::move(request), std::move(entry), in, is_new);
}

Task<void> NameRequests::create_unnamed(Request request) {
  auto in = request.fixed<fuse_create_in>();
  Result<Entry> entry = co_await context_.operations().names.create_unnamed(context_.inode_of(request), in.mode,
                                                                            caller_of(request, in.umask));
  in.flags &= ~static_cast<std::uint32_t>(O_TRUNC);
  co_await answer_created(std::move(request), std::move(entry), in, true);
}

Task<void> NameRequests::unlink(Request request) {
  Result<> done = co_await context_.operations().names.unlink(context_.inode_of(request), std::string(request.name(0)));
  if (done) context_.caches.promises().changed(context_.inode_of(request), request.name(0));
  co_await context_.answer_changed(std::move(request), std::move(done));
}

Task<void> NameRequests::remove_directory(Request request) {
  Result<> done =
      co_await context_.operations().names.remove_directory(context_.inode_of(request), std::string(request.name(0)));
  if (done) context_.caches.promises().changed(context_.inode_of(request), request.name(0));
  co_await context_.answer_changed(std::move(request), std::move(done));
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
  Result<> done = co_await context_.operations().names.rename(context_.inode_of(request), old_name, new_directory,
                                                              new_name, mode, whiteout);
  if (done)
    context_.caches.promises().moved(context_.inode_of(request), old_name, new_directory, new_name,
                                     mode == RenameMode::exchange);
  // One commit makes both directories stable: a rename is one transaction.
  co_await context_.answer_changed(std::move(request), std::move(done));
}

Task<void> NameRequests::read_link(Request request) {
  Result<std::string> target = co_await context_.operations().names.read_link(context_.inode_of(request));
  if (!target) co_return context_.refuse(request, target.error());
  BlockNo inode = context_.inode_of(request);
  request.succeed_with_bytes(std::as_bytes(std::span(*target)));
  co_await context_.operations().attributes.accessed(inode);
}

Task<void> NameRequests::answer_listing(Request request, const DirectoryListing& listing) {
  const BlockNo directory = context_.inode_of(request);
  const bool leaves_a_time =
      context_.settings.directory_atime && (request.fixed<fuse_read_in>().flags & O_NOATIME) == 0;
  request.succeed_with_bytes(listing.bytes());
  if (leaves_a_time) co_await context_.operations().attributes.accessed(directory);
}

Task<void> NameRequests::list(Request request) {
  auto in = request.fixed<fuse_read_in>();
  DirectoryListing listing(std::min(in.size, RequestContext::kMaxTransferBytes));
  auto add = [&listing](std::string_view name, const DirectoryEntry& entry, DirectoryCookie next) {
    return listing.add(name, entry.address, entry.type, next);
  };
  Result<> listed = co_await context_.operations().names.list(context_.inode_of(request), in.offset, add);
  if (!listed) co_return context_.refuse(request, listed.error());
  co_await answer_listing(std::move(request), listing);
}

Task<void> NameRequests::list_plus(Request request) {
  auto in = request.fixed<fuse_read_in>();
  DirectoryListing listing(std::min(in.size, RequestContext::kMaxTransferBytes));
  const BlockNo directory = context_.inode_of(request);
  auto add = [this, directory, &listing, asked_at = request.begun()](std::string_view name, const Entry& entry,
                                                                     DirectoryCookie next) {
    fuse_entry_out head = context_.encode(entry, directory, asked_at);
    bool known = entry.attributes.generation != 0;
    auto type = static_cast<std::uint8_t>(IFTODT(entry.attributes.mode));
    return listing.add_plus(name, entry.attributes.inode, type, known ? &head : nullptr, next);
  };
  Result<> listed = co_await context_.operations().names.list_plus(context_.inode_of(request), in.offset, add);
  if (!listed) co_return context_.refuse(request, listed.error());
  co_await answer_listing(std::move(request), listing);
}

}  // namespace corral
