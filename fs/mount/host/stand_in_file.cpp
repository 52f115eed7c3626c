#include "fs/mount/host/stand_in_file.h"

#include <algorithm>
#include <array>
#include <cstring>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/async/sync.h"
#include "base/first_line.h"
#include "fs/fuse/kernel/handshake.h"
#include "fs/fuse/kernel/new_mount_api.h"

namespace corral {

namespace {
constexpr std::uint64_t kFileNode = FUSE_ROOT_ID + 1;
constexpr std::uint64_t kValidSeconds = 1U << 30;
/// The least that the kernel accepts. A request then fits FUSE_MIN_READ_BUFFER.
constexpr std::uint32_t kMostWriteBytes = 4096;
constexpr Duration kBetweenRetries = std::chrono::milliseconds(100);

fuse_attr attributes_of(std::uint64_t node) {
  fuse_attr attributes{};
  attributes.ino = node;
  attributes.mode = node == kFileNode ? S_IFREG | 0600 : S_IFDIR | 0700;
  attributes.size = node == kFileNode ? kStandInBytes : 0;
  attributes.nlink = 1;
  return attributes;
}
}  // namespace

StandInFile::StandInFile(EventLoop& loop, FileDescriptor connection, std::span<std::uint64_t> request,
                         VolumeIdentity volume)
    : loop_(loop), connection_(std::move(connection)), request_(request), volume_(std::move(volume)) {
  CHECK_INVARIANT(request_.size() == kRequestWords);
}

/// With allow_other, because losetup(8) of any user may stat the file through the loop device.
Result<FileDescriptor> StandInFile::mount() const {
  FileDescriptor root = mount_detached("fuse", {{"fd", std::to_string(connection_.get())},
                                                {"rootmode", "40000"},
                                                {"user_id", "0"},
                                                {"group_id", "0"},
                                                {"allow_other", ""}});
  if (root) return root;
  return fail(errno, "mounting a FUSE filesystem with fsopen(2): {}", strerror(errno));
}

/// The kernel ignores a second reply.
Task<void> StandInFile::serve(bool resumes) {
  if (resumes) co_await handle();
  while (co_await receive())
    co_await handle();
}

/// Returns false if the connection has ended.
Task<bool> StandInFile::receive() {
  Signal readable(loop_.executor());
  for (;;) {
    if (::read(connection_.get(), request_.data(), request_.size_bytes()) > 0) co_return true;
    if (errno == ENODEV || errno == ECONNABORTED) co_return false;
    const auto watch = loop_.watch_readable(connection_.get(), [&readable] {
      readable.notify_all();
      return EventLoop::Drained::all;
    });
    if (watch)
      co_await readable.wait();
    else
      co_await loop_.executor().sleep_for(kBetweenRetries);
  }
}

Task<void> StandInFile::handle() {
  switch (header().opcode) {
    case FUSE_INIT:
      co_return initialize();
    case FUSE_LOOKUP: {
      fuse_entry_out out{};
      out.nodeid = kFileNode;
      out.entry_valid = out.attr_valid = kValidSeconds;
      out.attr = attributes_of(kFileNode);
      co_return reply_with(out);
    }
    case FUSE_GETATTR: {
      fuse_attr_out out{};
      out.attr_valid = kValidSeconds;
      out.attr = attributes_of(header().nodeid);
      co_return reply_with(out);
    }
    case FUSE_OPEN: {
      fuse_open_out out{};
      out.open_flags = FOPEN_DIRECT_IO;
      co_return reply_with(out);
    }
    case FUSE_READ:
      co_return read();
    case FUSE_WRITE: {
      const auto in = fixed<fuse_write_in>();
      const int error = co_await write(in.offset, in.size);
      co_return error != 0 ? reply(error) : reply_with(fuse_write_out{.size = in.size, .padding = 0});
    }
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
      co_return;
    default:
      co_return reply(ENOSYS);
  }
}

/// A write can wait for a thaw, which a request timeout of the host must not cut short.
void StandInFile::initialize() {
  const bool has_timeout = is_set("/proc/sys/fs/fuse/default_request_timeout");
  Result<Agreement> agreement = agree(arguments(), has_timeout ? FUSE_INIT_EXT | protocol::kRequestTimeout : 0, 4);
  if (!agreement) return reply(EPROTO);
  agreement->answer.max_write = kMostWriteBytes;
  reply_with(agreement->answer);
}

void StandInFile::read() {
  const auto& in = fixed<fuse_read_in>();
  reply(0, read_stand_in(volume_, in.offset, in.size));
}

void StandInFile::reply(int error, std::span<const std::byte> bytes) const {
  if (header().unique == 0) return;
  fuse_out_header out{
      .len = static_cast<std::uint32_t>(sizeof(out) + bytes.size()), .error = -error, .unique = header().unique};
  const std::array<iovec, 2> parts{{{&out, sizeof(out)}, {const_cast<std::byte*>(bytes.data()), bytes.size()}}};
  // It fails only if the request has a reply already, or if the connection has ended.
  std::ignore = writev(connection_.get(), parts.data(), parts.size());
}

}  // namespace corral
