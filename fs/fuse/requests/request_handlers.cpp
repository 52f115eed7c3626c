#include "fs/fuse/requests/request_handlers.h"

#include <algorithm>
#include <cstring>

#include "fs/fuse/requests/durability.h"

namespace corral {

namespace {
template <auto kPart, auto kFunction>
Task<void> call(RequestHandlers& handlers, Request request) {
  return ((handlers.*kPart).*kFunction)(std::move(request));
}
}  // namespace

std::array<RequestHandlers::Handler, protocol::kOpcodes> RequestHandlers::make_handlers() {
  using Self = RequestHandlers;
  std::array<Handler, protocol::kOpcodes> handlers{};
  auto set = [&handlers](std::uint32_t opcode, auto run, std::size_t fixed_bytes, unsigned names) {
    handlers[opcode] = {run, fixed_bytes, names};
  };
  set(FUSE_LOOKUP, call<&Self::names_, &NameRequests::lookup>, 0, 1);
  set(FUSE_MKNOD, call<&Self::names_, &NameRequests::make_node>, sizeof(fuse_mknod_in), 1);
  set(FUSE_MKDIR, call<&Self::names_, &NameRequests::make_directory>, sizeof(fuse_mkdir_in), 1);
  set(FUSE_SYMLINK, call<&Self::names_, &NameRequests::make_symlink>, 0, 2);
  set(FUSE_LINK, call<&Self::names_, &NameRequests::make_link>, sizeof(fuse_link_in), 1);
  set(FUSE_CREATE, call<&Self::names_, &NameRequests::create>, sizeof(fuse_create_in), 1);
  set(protocol::kTmpfile, call<&Self::names_, &NameRequests::create_unnamed>, sizeof(fuse_create_in), 1);
  set(FUSE_UNLINK, call<&Self::names_, &NameRequests::unlink>, 0, 1);
  set(FUSE_RMDIR, call<&Self::names_, &NameRequests::remove_directory>, 0, 1);
  set(FUSE_RENAME, call<&Self::names_, &NameRequests::rename>, sizeof(fuse_rename_in), 2);
  set(FUSE_RENAME2, call<&Self::names_, &NameRequests::rename_with_flags>, sizeof(fuse_rename2_in), 2);
  set(FUSE_READLINK, call<&Self::names_, &NameRequests::read_link>, 0, 0);
  set(FUSE_READDIR, call<&Self::names_, &NameRequests::list>, sizeof(fuse_read_in), 0);
  set(FUSE_READDIRPLUS, call<&Self::names_, &NameRequests::list_plus>, sizeof(fuse_read_in), 0);
  set(FUSE_GETATTR, call<&Self::attributes_, &AttributeRequests::get_attributes>, sizeof(fuse_getattr_in), 0);
  set(FUSE_SETATTR, call<&Self::attributes_, &AttributeRequests::set_attributes>, sizeof(fuse_setattr_in), 0);
  set(FUSE_GETXATTR, call<&Self::attributes_, &AttributeRequests::get_xattr>, sizeof(fuse_getxattr_in), 1);
  set(FUSE_LISTXATTR, call<&Self::attributes_, &AttributeRequests::list_xattr>, sizeof(fuse_getxattr_in), 0);
  set(FUSE_SETXATTR, call<&Self::attributes_, &AttributeRequests::set_xattr>, sizeof(fuse_setxattr_in), 1);
  set(FUSE_REMOVEXATTR, call<&Self::attributes_, &AttributeRequests::remove_xattr>, 0, 1);
  set(FUSE_IOCTL, call<&Self::attributes_, &AttributeRequests::control>, sizeof(fuse_ioctl_in), 0);
  set(FUSE_STATFS, call<&Self::attributes_, &AttributeRequests::get_volume_figures>, 0, 0);
  set(FUSE_OPEN, call<&Self::files_, &FileRequests::open>, sizeof(fuse_open_in), 0);
  set(FUSE_RELEASE, call<&Self::files_, &FileRequests::release>, sizeof(fuse_release_in), 0);
  set(FUSE_OPENDIR, call<&Self::files_, &FileRequests::open_directory>, sizeof(fuse_open_in), 0);
  set(FUSE_RELEASEDIR, call<&Self::files_, &FileRequests::release_directory>, sizeof(fuse_release_in), 0);
  set(FUSE_READ, call<&Self::files_, &FileRequests::read>, sizeof(fuse_read_in), 0);
  set(FUSE_WRITE, call<&Self::files_, &FileRequests::write>, sizeof(fuse_write_in), 0);
  set(FUSE_FSYNC, call<&Self::syncs_, &SyncRequests::fsync>, sizeof(fuse_fsync_in), 0);
  set(FUSE_FSYNCDIR, call<&Self::syncs_, &SyncRequests::fsync>, sizeof(fuse_fsync_in), 0);
  set(FUSE_SYNCFS, call<&Self::syncs_, &SyncRequests::sync_all>, 0, 0);
  set(FUSE_FALLOCATE, call<&Self::files_, &FileRequests::allocate>, sizeof(fuse_fallocate_in), 0);
  set(FUSE_LSEEK, call<&Self::files_, &FileRequests::seek>, sizeof(fuse_lseek_in), 0);
  set(FUSE_COPY_FILE_RANGE, call<&Self::files_, &FileRequests::copy_range>, sizeof(fuse_copy_file_range_in), 0);
  set(FUSE_GETLK, call<&Self::files_, &FileRequests::test_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_SETLK, call<&Self::files_, &FileRequests::set_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_SETLKW, call<&Self::files_, &FileRequests::wait_for_lock>, sizeof(fuse_lk_in), 0);
  set(FUSE_FLUSH, call<&Self::files_, &FileRequests::flush>, sizeof(fuse_flush_in), 0);
  // The others get ENOSYS, which tells the kernel never to ask again. It is the right answer to STATX (there is no
  // birth time, so the kernel answers from cached attributes), ACCESS, POLL and BMAP.
  return handlers;
}

RequestHandlers::RequestHandlers(RequestContext& context)
    : context_(context),
      syncs_(context),
      files_(context, syncs_),
      names_(context, files_),
      attributes_(context, files_) {
  context_.channel.on_unwanted = [this](const Channel::Unwanted& answer) { take_back(answer); };
  if (context_.settings.tracks_writers)
    context_.channel.on_success = std::bind_front(&SyncRequests::note_writer, &syncs_);
  if (!context_.caches.shared()) return;
  context_.locks.on_granted = std::bind_front(&FileRequests::lock_granted, &files_);
}

void RequestHandlers::adapt_to_protocol() {
  handlers_[FUSE_SETXATTR].fixed_bytes = AttributeRequests::set_xattr_bytes(context_.agreed);
  // Linux 5.10 leaves i_size alone after a copy that extends the file (__fuse_copy_file_range()), and the next append
  // would overwrite the copy. Linux 6.1 raises it. ENOSYS makes the kernel copy by read and write.
  if (context_.minor < protocol::kMinorOfLinux61 || !context_.settings.copies_ranges)
    handlers_[FUSE_COPY_FILE_RANGE].run = nullptr;
}

bool RequestHandlers::is_well_formed(const Message& message) const {
  const Handler& handler = handlers_[message.header().opcode];
  std::span<const std::byte> rest = message.arguments();
  if (rest.size() < handler.fixed_bytes) return false;
  rest = rest.subspan(handler.fixed_bytes);
  for (unsigned i = 0; i < handler.names; ++i) {
    const auto* end = static_cast<const std::byte*>(std::memchr(rest.data(), 0, rest.size()));
    if (end == nullptr) return false;
    rest = rest.subspan(static_cast<std::size_t>(end - rest.data()) + 1);
  }
  return true;
}

Task<void> RequestHandlers::run(Request request) {
  if (must_follow_direct_writes(request)) return run_after_direct_writes(std::move(request));
  const Handler& handler = handlers_[request.header().opcode];
  return handler.run(*this, std::move(request));
}

/// A WRITE looks after its own order. A direct write may have to evict dirty pages, whose write-back the kernel holds
/// back during a truncate (fuse_set_nowrite()).
bool RequestHandlers::must_follow_direct_writes(const Request& request) const {
  const std::uint32_t opcode = request.header().opcode;
  const std::uint64_t node = opcode != FUSE_WRITE ? changed_node(request.message()) : 0;
  if (node == 0 || !context_.direct_writes.any_to(node) || context_.is_own(request)) return false;
  if (opcode != FUSE_SETATTR || (request.fixed<fuse_setattr_in>().valid & FATTR_SIZE) == 0) return true;
  const std::shared_ptr<CachedFile> file = context_.caches.file(context_.inode_of(request));
  return file->handles().dirtying == 0 || file->known().cached_end == 0;
}

Task<void> RequestHandlers::run_after_direct_writes(Request request) {
  const Result<> waited = co_await context_.direct_writes.outwait(changed_node(request.message()));
  if (!waited) co_return context_.refuse(request, waited.error());
  const Handler& handler = handlers_[request.header().opcode];
  co_await handler.run(*this, std::move(request));
}

void RequestHandlers::refuse(Request request, bool is_serving) {
  const std::uint32_t opcode = request.header().opcode;
  if (opcode == FUSE_RELEASE) {
    context_.lost_handles.released(context_.inode_of(request), is_serving,
                                   context_.numbers.is_current(request.header().nodeid));
    syncs_.closed(request.fixed<fuse_release_in>().fh);
    context_.direct_writes.closed(request.fixed<fuse_release_in>().fh);
    context_.survivors.closed(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
    context_.ledger.note_closed(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
  }
  if (opcode == FUSE_RELEASEDIR)
    files_.close_directory(context_.inode_of(request), request.fixed<fuse_release_in>().fh);
  // Stores to a mapping of the file are lost.
  if (opcode == FUSE_WRITE && !is_serving) context_.survivors.give_up(context_.inode_of(request));
  const bool has_lost_nothing =
      opcode == FUSE_FLUSH && context_.survivors.is_open(context_.inode_of(request), request.fixed<fuse_flush_in>().fh);
  if (opcode == FUSE_RELEASE || opcode == FUSE_RELEASEDIR || has_lost_nothing) {
    request.regardless();
    return request.succeed();
  }
  if ((opcode == FUSE_FSYNC || opcode == FUSE_FSYNCDIR) && context_.numbers.is_current(request.header().nodeid))
    return syncs_.report_loss(request, request.fixed<fuse_fsync_in>().fh);
  ++context_.counters.errors;
  request.fail(EIO);
}

void RequestHandlers::note_failure(const fuse_in_header& request, std::span<const std::byte> arguments) {
  const bool renames = request.opcode == FUSE_RENAME || request.opcode == FUSE_RENAME2;
  if (!renames && request.opcode != FUSE_UNLINK && request.opcode != FUSE_RMDIR) return;
  DentryLeases& leases = context_.caches.leases();
  leases.failed(context_.numbers.to_inode(request.nodeid), request.unique);
  fuse_rename_in in{};
  if (!renames || arguments.size() < sizeof(in)) return;
  std::memcpy(&in, arguments.data(), sizeof(in));
  leases.failed(context_.numbers.to_inode(in.newdir), request.unique);
}

/// Two requests lose more than their result.
int RequestHandlers::note_loss(const fuse_in_header& request, std::span<const std::byte> arguments, int error) {
  if (request.opcode != FUSE_LOOKUP && request.opcode != FUSE_WRITE) return error;
  if (request.opcode == FUSE_WRITE) {
    fuse_write_in in{};
    std::memcpy(&in, arguments.data(), std::min(sizeof(in), arguments.size()));
    if ((in.write_flags & FUSE_WRITE_CACHE) == 0) return error;
    syncs_.lose_stores(context_.numbers.to_inode(request.nodeid), in.fh);
    context_.survivors.give_up(context_.numbers.to_inode(request.nodeid));
    return error;
  }
  // These names come from file handles, and revalidate no dentry.
  const std::string_view text(reinterpret_cast<const char*>(arguments.data()), arguments.size());
  if (const std::string_view name = text.substr(0, text.find('\0')); name == "." || name == "..") return error;
  // A caller that tries again gets EIO from the directory's permission check.
  context_.channel.invalidate_attributes(request.nodeid);
  return protocol::lookup_failure(context_.minor);
}

/// The kernel holds no reference from a reply that it never received.
void RequestHandlers::take_back(const Channel::Unwanted& answer) {
  if (context_.filesystem == nullptr) return;
  const BlockNo inode = context_.numbers.to_inode(answer.request.nodeid);
  std::uint32_t flags = 0;
  std::memcpy(&flags, answer.arguments.data(), sizeof(flags));
  // The kernel was meant to drop the listing, for an OPENDIR or for a new name.
  if (Listings& listings = context_.caches.listings(); listings.contains(inode))
    context_.caches.context().spawn(listings.invalidate(inode));
  switch (answer.request.opcode) {
    case FUSE_OPENDIR:
      files_.close_directory(inode, answer.part<fuse_open_out>().fh);
      break;
    case FUSE_CREATE:
    case protocol::kTmpfile:
      files_.close_file(context_.numbers.to_inode(answer.part<fuse_entry_out>().nodeid), flags,
                        answer.part<fuse_open_out>(sizeof(fuse_entry_out)).fh);
      [[fallthrough]];
    case FUSE_LOOKUP:
    case FUSE_MKNOD:
    case FUSE_MKDIR:
    case FUSE_SYMLINK:
    case FUSE_LINK:
      if (const std::uint64_t node = answer.part<fuse_entry_out>().nodeid; node != 0)
        context_.references.forget(context_.filesystem, node, 1);
      break;
    case FUSE_OPEN:
      if (const std::uint64_t handle = answer.part<fuse_open_out>().fh; handle != FileHandles::kOwn)
        files_.close_file(inode, flags, handle);
      break;
    default:
      break;
  }
}

}  // namespace corral
