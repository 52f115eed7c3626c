#include "fs/fuse/requests/request_context.h"

#include "fs/fuse/kernel/caller_groups.h"

namespace corral {

namespace {
/// The limit on distinct error messages. Further messages are not logged.
constexpr std::size_t kMostLogged = 256;

/// These requests take several transactions, so a failure can leave the inode changed. The kernel then keeps its cached
/// attributes (see fuse_file_fallocate()). Returns the node ID, or 0 for other requests.
std::uint64_t partly_changed_node(const Request& request) {
  switch (request.header().opcode) {
    case FUSE_WRITE:
    case FUSE_FALLOCATE:
    case FUSE_SETATTR:
    case FUSE_SETXATTR:
    case FUSE_REMOVEXATTR:
      return request.header().nodeid;
    case FUSE_COPY_FILE_RANGE:
      return request.fixed<fuse_copy_file_range_in>().nodeid_out;
    default:
      return 0;
  }
}

void report_damage(Filesystem& filesystem, const Request& request, BlockNo inode, const Error& error) {
  if (filesystem.volume().withdrawn) return;
  DamageReport report{DamageReport::Kind::inode, inode, error};
  if (const InodeRef known = filesystem.inodes().find(inode)) report.directory = known->found_in;
  const auto covers = [&report](std::uint64_t offset, std::uint64_t length) {
    report.offset_bytes = offset;
    report.length_bytes = length;
  };
  const std::uint32_t opcode = request.header().opcode;
  if (opcode == FUSE_READ) covers(request.fixed<fuse_read_in>().offset, request.fixed<fuse_read_in>().size);
  if (opcode == FUSE_WRITE) covers(request.fixed<fuse_write_in>().offset, request.fixed<fuse_write_in>().size);
  if (opcode == FUSE_COPY_FILE_RANGE)
    covers(request.fixed<fuse_copy_file_range_in>().off_in, request.fixed<fuse_copy_file_range_in>().len);
  filesystem.volume().damage.add(std::move(report));
}
}  // namespace

RequestContext::RequestContext(Executor& the_executor, std::shared_ptr<const KernelEnd> kernel,
                               KernelControl& the_control, Filesystem* the_filesystem, const VolumeFacts& the_volume,
                               FrontSettings the_settings, Logger the_log)
    : executor(the_executor),
      control(the_control),
      filesystem(the_filesystem),
      settings(the_settings),
      log(std::move(the_log)),
      volume(the_volume),
      channel(std::move(kernel), kMaxFuseTransferBytes, log),
      losses(loss_record),
      lost_handles(loss_record),
      references(volume.root, ledger, loss_record),
      numbers(references.numbers()),
      caches(executor, channel, control, references, ledger, the_filesystem, volume),
      locks(executor, ledger),
      direct_writes(caches.context()),
      survivors(locks, ledger, log) {
  locks.on_attempt = std::bind_front(&Activity::note_lock_attempt, &activity);
  references.on_forgotten = [this](BlockNo inode) {
    caches.forget(inode);
    lost_handles.forget(inode);
  };
  if (filesystem != nullptr) use(*filesystem);
}

void RequestContext::use(Filesystem& next) {
  filesystem = &next;
  references.hand_over(next);
  // A loss is reported by a cluster node's next incarnation, or by the next mount.
  if (caches.shared() || settings.tracks_writers) next.watch_unsynced(losses);
  if (caches.shared()) next.glocks().observer = &activity;
}

void RequestContext::count_read(const Request& request, BlockNo inode, std::uint64_t bytes) {
  counters.bytes_read += bytes;
  activity.add(request.header().pid, inode, {.read_bytes = bytes});
}

void RequestContext::count_written(const Request& request, BlockNo inode, std::uint64_t bytes) {
  counters.bytes_written += bytes;
  activity.add(request.header().pid, inode, {.written_bytes = bytes});
}

fuse_entry_out RequestContext::encode(const Entry& entry, Validity validity) {
  const Attributes& told = entry.attributes;
  if (const InodeRef known =
          ledger.is_kept() && told.inode != filesystem->root() ? filesystem->inodes().find(told.inode) : nullptr)
    ledger.note_entry(told.inode, known->formal_number(), known->lookups, told.mode);
  // A successor cannot tell a reply that was never sent from one that its thread has yet to apply. It could therefore
  // not invalidate these attributes. The kernel sends a GETATTR instead, which proves that it has the inode. A jiffy
  // spares this call that GETATTR. "Crashes" in COHERENCE.md has what remains of the case.
  if (ledger.is_kept()) validity.attributes = std::min(validity.attributes, Validity::kJiffy);
  if (!references.is_exact(told.inode)) validity.attributes = {};
  fuse_entry_out out = encode_entry(entry, numbers, volume.block_size, validity);
  out.generation = references.generation_of(entry.attributes.inode, entry.attributes.generation);
  return out;
}

void RequestContext::refuse(Request& request, const Error& error) {
  ++counters.errors;
  if (error.kind() != ErrorKind::expected || error.code() == ETXTBSY) ++counters.failures;
  if (error.kind() != ErrorKind::expected && filesystem != nullptr)
    report_damage(*filesystem, request, inode_of(request), error);
  if (error.kind() != ErrorKind::expected && logged_.size() < kMostLogged && logged_.insert(error.describe()).second)
    log.error("{} of inode {}: {}", protocol::opcode_name(request.header().opcode), inode_of(request).value,
              error.describe());
  // Other errors come from checks that precede the first change.
  if (error.code() == ENOSPC || error.code() == EDQUOT || error.code() == EINTR || error.kind() != ErrorKind::expected)
    if (const std::uint64_t node = partly_changed_node(request); node != 0) channel.invalidate_attributes(node);
  request.fail(encode_error(error));
}

void RequestContext::reply_bytes(Request& request, std::uint32_t limit, std::span<const std::byte> bytes) {
  if (limit == 0) {
    request.succeed_with(fuse_getxattr_out{.size = static_cast<std::uint32_t>(bytes.size()), .padding = 0});
  } else if (bytes.size() > limit) {
    refuse(request, Error(ERANGE));
  } else {
    request.succeed_with_bytes(bytes);
  }
}

Caller caller_of(const Request& request, std::uint32_t umask) {
  const fuse_in_header& header = request.header();
  Caller caller{.uid = header.uid, .gid = header.gid, .pid = header.pid, .umask = umask};
  // With idmapped mounts the kernel sends a uid and gid only for inode creation (fuse_get_req(), Linux 6.12).
  if (caller.uid == protocol::kUnknownId) find_ids(caller);
  return caller;
}

}  // namespace corral
