#include "fuse/request_context.h"

#include "fuse/caller_groups.h"

namespace corral {

namespace {
/// Distinct error messages that are remembered as logged; beyond, none is logged.
constexpr std::size_t kMostLogged = 256;
}  // namespace

RequestContext::RequestContext(EventLoop& the_loop, std::shared_ptr<const KernelEnd> kernel, Filesystem& the_filesystem,
                               FrontSettings the_settings, Logger the_log)
    : loop(the_loop),
      filesystem(&the_filesystem),
      settings(the_settings),
      log(std::move(the_log)),
      numbers(the_filesystem.root()),
      block_size(the_filesystem.volume().geometry.block_size()),
      channel(std::move(kernel), kMaxTransferBytes, log),
      caches(loop, channel, the_filesystem),
      references(the_filesystem.root()),
      survivors(locks, log) {}

fuse_entry_out RequestContext::encode(const Entry& entry, BlockNo directory, Time asked_at) {
  Validity validity{.names_seconds = caches.names_seconds(directory),
                    .attributes_seconds = caches.attributes_seconds(entry.attributes.inode, asked_at)};
  if (!caches.ends().may_mistake_end(entry.attributes.inode)) return encode(entry, validity);
  validity.attributes_seconds = 0;
  fuse_entry_out out = encode(entry, validity);
  out.attr.size = caches.ends().unknown_size(entry.attributes.inode);
  return out;
}

fuse_entry_out RequestContext::encode(const Entry& entry, const Validity& validity) const {
  fuse_entry_out out = encode_entry(entry, numbers, block_size, validity);
  out.generation = references.generation_of(entry.attributes.inode, entry.attributes.generation);
  return out;
}

/// What the kernel is told of an inode that it may have known before, it takes in without regard to an invalidation in
/// between, before Linux 6.16 at least: such attributes are not to be remembered on a cluster mount.
fuse_entry_out RequestContext::encode_made(const Entry& entry, BlockNo directory, bool inode_is_new,
                                           KernelCaches::Stamp stamp) {
  const bool fresh = caches.fresh(stamp);
  fuse_entry_out out = fresh ? encode(entry, directory, loop.executor().now()) : encode(entry, Validity{});
  if (!caches.ends().may_mistake_end(entry.attributes.inode))
    out.attr.size = caches.size_to_tell(entry.attributes.inode, out.attr.size, stamp);
  if ((!inode_is_new && caches.shared()) || caches.must_ask_again(entry.attributes)) out.attr_valid = 0;
  return out;
}

void RequestContext::refuse(Request& request, const Error& error) {
  ++counters.errors;
  if (error.kind() != ErrorKind::expected && logged_.size() < kMostLogged && logged_.insert(error.describe()).second)
    log.error("{} of inode {}: {}", protocol::opcode_name(request.header().opcode), inode_of(request).value,
              error.describe());
  request.fail(encode_error(error));
}

void RequestContext::answer_bytes(Request& request, std::uint32_t limit, std::span<const std::byte> bytes) {
  if (limit == 0) {
    request.succeed_with(fuse_getxattr_out{.size = static_cast<std::uint32_t>(bytes.size()), .padding = 0});
  } else if (bytes.size() > limit) {
    refuse(request, Error(ERANGE));
  } else {
    request.succeed_with_bytes(bytes);
  }
}

Task<void> RequestContext::answer_changed(Request request, Result<> changed) {
  if (changed) changed = co_await stable_names(inode_of(request));
  if (!changed) co_return refuse(request, changed.error());
  request.succeed();
}

Task<Result<>> RequestContext::stable_names(BlockNo directory) {
  if (!settings.synchronous_names) co_return Result<>{};
  co_return co_await operations().files.fsync(directory, false);
}

Task<Result<Attributes>> RequestContext::attributes_as_for_reading(BlockNo inode) {
  CO_TRY(const InodeRef known, co_await operations().inodes.find(inode));
  CO_TRY(const LockedInode locked,
         co_await filesystem->inodes().lock(known, known->writers != 0 ? GlockMode::deferred : GlockMode::shared));
  co_return attributes_of(locked.dinode(), filesystem->volume().geometry);
}

Task<bool> RequestContext::settle_size(BlockNo inode, KernelEnds::Waiting waiting) {
  InodeRef known = filesystem->inodes().find(inode);
  const std::uint64_t generation = known != nullptr ? references.generation_of(inode, known->formal_number()) : 0;
  co_return co_await caches.ends().settle_size(inode, static_cast<std::uint32_t>(generation), waiting);
}

Caller caller_of(const Request& request, std::uint32_t umask) {
  const fuse_in_header& header = request.header();
  Caller caller{.uid = header.uid, .gid = header.gid, .pid = header.pid, .umask = umask};
  // Where mounts may map ids the kernel tells those alone that a new inode is to have (fuse_get_req(), Linux 6.12).
  if (caller.uid == protocol::kUnknownId) find_ids(caller);
  return caller;
}

}  // namespace corral
