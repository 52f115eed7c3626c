/// Handles directory operations: lookup, create, link, unlink, rename and readdir.
#pragma once

#include <string>

#include "fs/fuse/requests/directory_scans.h"
#include "fs/fuse/requests/file_requests.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

struct OpenAttempt;

class NameRequests {
 public:
  NameRequests(RequestContext& context, FileRequests& files) : context_(context), files_(files) {}

  Task<void> lookup(Request request);
  Task<void> make_node(Request request);
  Task<void> make_directory(Request request);
  Task<void> make_symlink(Request request);
  Task<void> make_link(Request request);
  Task<void> create(Request request);
  Task<void> create_unnamed(Request request);
  Task<void> unlink(Request request);
  Task<void> remove_directory(Request request);
  Task<void> rename(Request request);
  Task<void> rename_with_flags(Request request);
  Task<void> read_link(Request request);
  Task<void> list(Request request);
  Task<void> list_plus(Request request);

 private:
  Task<void> outlive_lease();
  using Opening = FileRequests::Opening;
  Task<Result<Entry>> look_up(BlockNo directory, std::string name);
  Task<void> reply_new_entry(Request request, std::string name, Result<Entry> entry);
  Task<void> reply_created(Request request, std::string_view name, Result<Entry> entry, fuse_create_in how,
                           bool is_new);
  Task<Result<Entry>> find_created_elsewhere(const Request& request, const std::string& name);
  Task<Result<Entry>> find_and_check(const Request& request, const std::string& name);
  Task<Result<>> read_permissions(BlockNo directory, OpenAttempt& attempt);
  Task<Result<Attributes>> truncate_unknown(BlockNo directory, Attributes found);
  void reply_to_own_lookup(Request& request);
  /// Rolls back the lookup count of an entry that is not sent to the kernel.
  void take_back(const Entry& entry);
  Task<void> reply_listing(Request request, const DirectoryListing& listing);
  Task<void> rename_to(Request request, std::uint64_t new_node, std::uint32_t flags, std::size_t names_at);

  RequestContext& context_;
  FileRequests& files_;
  DirectoryScans scans_;
};

}  // namespace corral
