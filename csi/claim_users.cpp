#include "csi/claim_users.h"

#include <set>

#include <fcntl.h>
#include <fmt/ranges.h>

#include "csi/files.h"
#include "csi/status.h"
#include "csi/tree_cursor.h"

namespace corral::csi {

namespace {

/// The claim has been deleted, or kubernetes/static does not fit on the volume.
bool has_no_records(const Result<FileDescriptor>& directory) {
  return !directory && (status_of(directory.error()) == Status::not_found || directory.error().code() == ENOSPC);
}

}  // namespace

std::string ClaimUsers::prefix(Kind kind) const {
  return (is_static() ? file_name_for(name_) + "." : "") + (kind == Kind::sole ? "sole." : "user.");
}

Result<bool> ClaimUsers::add(Kind kind) const {
  TRY(const ClaimLock not_deleted, claims_.lock_shared(lock_name()));
  const Result<> added = [&]() -> Result<> {
    TRY(const FileDescriptor directory, claims_.open_records(name_));
    TRY_VOID(open_below(directory, file_of(kind, volume_.member_name()), O_RDONLY | O_CREAT, 0600));
    return sync_file(directory);
  }();
  if (!added && added.error().code() != ENOSPC) return std::unexpected(added.error());
  return added.has_value();
}

Result<> ClaimUsers::remove() const {
  const Result<FileDescriptor> directory = claims_.open_records(name_);
  if (has_no_records(directory)) return {};
  if (!directory) return std::unexpected(directory.error());
  for (const Kind kind : {Kind::sole, Kind::any})
    if (unlinkat(directory->get(), file_of(kind, volume_.member_name()).c_str(), 0) != 0 && errno != ENOENT)
      return fail_errno("removing this node from the users of {}", name_);
  return sync_file(*directory);
}

Result<std::vector<std::string>> ClaimUsers::list(Kind kind) const {
  std::vector<std::string> nodes;
  const Result<FileDescriptor> directory = claims_.open_records(name_);
  if (has_no_records(directory)) return nodes;
  if (!directory) return std::unexpected(directory.error());
  TRY(TreeCursor cursor, TreeCursor::open(*directory, "."));
  std::set<std::string> files;
  for (const std::string wanted = prefix(kind);;) {
    TRY(const std::optional<std::string> file, cursor.next());
    if (!file) break;
    if (file->starts_with(wanted)) files.insert(*file);
  }
  if (files.empty()) return nodes;
  TRY(const SharedVolume::Members members, volume_.members());
  for (const auto& [incarnation, node] : members)
    if (files.contains(file_of(kind, node))) nodes.push_back(node);
  return nodes;
}

Result<ClaimLock> ClaimUsers::lock_unused() const {
  TRY(ClaimLock lock, claims_.lock(lock_name()));
  TRY(const std::vector<std::string> nodes, list(Kind::any));
  if (nodes.empty()) return lock;
  return refuse(Status::failed_precondition,
                "{} is in use on node {}; delete its pods there, and check that kubelet and the driver run there to "
                "unpublish it",
                name_, fmt::join(nodes, " and node "));
}

}  // namespace corral::csi
