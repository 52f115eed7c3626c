/// Requests about open files and what is in them: opening, reading, writing, making stable, locking.
#pragma once

#include <cstdint>
#include <map>
#include <optional>

#include "fuse/client_follower.h"
#include "fuse/request_context.h"

namespace corral {

class FileRequests {
 public:
  explicit FileRequests(RequestContext& context) : context_(context), follower_(context.loop.executor()) {}

  Task<void> open(Request request);
  Task<void> release(Request request);
  Task<void> open_directory(Request request);
  Task<void> release_directory(Request request);
  Task<void> read(Request request);
  Task<void> write(Request request);
  Task<void> fsync(Request request);
  Task<void> fsync_directory(Request request);
  Task<void> sync_all(Request request);
  Task<void> allocate(Request request);
  Task<void> seek(Request request);
  Task<void> copy_range(Request request);
  Task<void> set_lock(Request request);
  Task<void> wait_for_lock(Request request);
  Task<void> test_lock(Request request);
  Task<void> flush(Request request);

  // For requests that open a file beside something else.
  Task<Result<fuse_open_out>> open_file(BlockNo inode, std::uint32_t flags, std::uint32_t open_flags, Caller caller,
                                        bool is_new = false);
  void close_file(BlockNo inode, std::uint32_t flags, std::uint64_t handle);

  /// If a SETATTR is the kernel's own after a failed write: Inode's count of lost sizes at that write.
  std::optional<std::uint32_t> cut_after_failed_write(const Request& request);
  /// A process has got a lock on the file.
  Task<void> lock_granted(BlockNo inode);

 private:
  Task<Result<>> prepare_opened(BlockNo inode, std::uint32_t flags, std::uint32_t open_flags, Caller caller);
  bool may_keep_pages(const FileOperations::OpenedFile& opened, std::uint32_t flags) const;
  bool is_better_read_past_pages(BlockNo inode, bool changed_elsewhere) const;
  std::uint32_t cache_flags(const FileOperations::OpenedFile& opened, std::uint32_t flags, bool changing) const;
  Task<void> read_directly(Request request);
  bool is_better_asked_again(BlockNo inode, std::size_t size) const;
  Task<void> read_by_copy(Request request);
  FileOperations::WriteHow how_to_write(const Request& request) const;
  WritesUnderWay::Write::What describe_write(const Request& request) const;
  Task<void> let_readers_finish(BlockNo inode);
  Task<void> settle_pages(const Request& request, const fuse_write_in& in);
  void note_failed_write(const Request& request);

  RequestContext& context_;
  ClientFollower follower_;
  /// An O_DIRECT write that failed, by handle: the kernel may cut the file off at the end that it knew before.
  struct FailedWrite {
    std::uint32_t thread;
    std::uint32_t sizes_lost;
  };
  std::map<std::uint64_t, FailedWrite> failed_writes_;
};

}  // namespace corral
