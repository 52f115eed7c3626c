/// Requests about attributes: stat, chmod and the like, extended attributes, ioctl, statfs.
#pragma once

#include <span>
#include <vector>

#include "fs/fuse/cache/file_change.h"
#include "fs/fuse/requests/file_requests.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class AttributeRequests {
 public:
  AttributeRequests(RequestContext& context, FileRequests& files) : context_(context), files_(files) {}

  Task<void> get_attributes(Request request);
  Task<void> set_attributes(Request request);
  Task<void> get_xattr(Request request);
  Task<void> list_xattr(Request request);
  Task<void> set_xattr(Request request);
  Task<void> remove_xattr(Request request);
  Task<void> control(Request request);
  Task<void> get_volume_figures(Request request);

  /// The size of the fixed part of SETXATTR. Kernels before Linux 5.12 send the short form (fuse_setxattr() in
  /// fs/fuse/xattr.c).
  static std::size_t set_xattr_bytes(std::uint64_t agreed) {
    return (agreed & FUSE_SETXATTR_EXT) != 0 ? sizeof(fuse_setxattr_in) : FUSE_COMPAT_SETXATTR_IN_SIZE;
  }

 private:
  Task<void> reply_to_refresh(Request request, std::shared_ptr<CachedFile> file);
  Task<Result<Attributes>> change_file(const Request& request, FileChange& file_change, const AttributeChange& change,
                                       const Caller& caller);
  Task<Result<Attributes>> change_inode(const Request& request, const AttributeChange& change, const Caller& caller);
  Task<void> shut_down(Request request, std::uint64_t how_at);
  Task<Result<std::vector<std::byte>>> run_control(BlockNo inode, std::uint32_t command, std::span<const std::byte> in,
                                                   Caller caller);

  RequestContext& context_;
  FileRequests& files_;
};

}  // namespace corral
