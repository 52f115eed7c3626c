/// The claims on one volume. CSI calls a claim a volume.
///
///     kubernetes/claims/NAME/data         what pods see: a directory with a quota
///     kubernetes/claims/NAME/claim.json   the size, the name in Kubernetes, and the source of a clone
///     kubernetes/claims/NAME/owner        the last node that has had the claim to itself (ownership.h)
///     kubernetes/claims/NAME/user.NODE    that node has published the claim (claim_users.h)
///     kubernetes/static/HASH[.user.NODE]  the same for a static volume, which is any directory outside `kubernetes`
///     kubernetes/unfinished/NAME          a claim that is being created or deleted
///     kubernetes/lock                     a byte of this file is locked for each claim that is being changed or owned
///
/// One rename between the two directories creates or deletes a claim, so a claim is never seen incomplete. Whatever is
/// in `unfinished` without a lock is garbage. The locks are cluster-wide, and a fenced node rejoins only after their
/// holders are gone. A stalled driver therefore cannot undo the work of a driver on another node.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "deploy/csi/shared_volume.h"

namespace corral::csi {

/// The CSI volume ID, "VOLUME/NAME", or "VOLUME:/PATH" for a static volume.
struct ClaimId {
  std::string volume;
  std::string name;  ///< safe as a file name, or "/PATH"

  /// `requested` is any text. Unless it is plain, the name is its hash.
  static ClaimId for_request(std::string volume, const std::string& requested);
  /// None for a text that has neither form.
  static std::optional<ClaimId> parse(const std::string& text);
  bool is_static() const { return name.starts_with('/'); }
  std::string text() const { return volume + (is_static() ? ":" : "/") + name; }
};

/// The text itself if it is plain, or else its hash.
std::string file_name_for(const std::string& text);
/// What the pods of the claim with this ClaimId::name see, as a path from the volume's root.
std::string data_path(const std::string& name);

struct ClaimRecord {
  std::int64_t capacity_bytes = 0;
  std::string source;  ///< the ID of the cloned claim, or empty
  // The rest is in the words of Kubernetes. Release 0.2.0 did not record it.
  std::string name{};
  std::string name_space{};
  std::vector<std::string> access_modes{};
  std::vector<std::string> mount_options{};
};

/// `claim` is the directory kubernetes/claims/NAME.
Result<ClaimRecord> read_record(const FileDescriptor& claim, const std::string& name);

/// Holds the lock of one claim. A command that inherits the descriptor holds it on if the driver dies.
class ClaimLock {
 public:
  explicit ClaimLock(FileDescriptor file) : file_(std::move(file)) {}
  ClaimLock(ClaimLock&&) = default;
  ~ClaimLock();
  int descriptor() const { return file_.get(); }

 private:
  FileDescriptor file_;
};

/// Holds a shared lock, so the claim cannot be deleted meanwhile.
struct CloneSource {
  ClaimLock lock;
  FileDescriptor directory;
  ClaimRecord record;
};

/// An object serves one request. A method fails with NOT_FOUND if it needs a claim that does not exist.
class Claims {
 public:
  /// Mounts the volume if need be.
  static Result<Claims> open(SharedVolume& volume);
  static Result<Claims> open_mounted(SharedVolume& volume);

  /// Fails with ABORTED if another request holds the lock, on any node.
  Result<ClaimLock> lock(const std::string& name) const;
  Result<ClaimLock> lock_shared(const std::string& name) const;

  Result<ClaimRecord> record(const std::string& name) const;
  Result<FileDescriptor> open_data(const std::string& name) const;
  Result<CloneSource> open_source(const std::string& name) const;
  Result<FileDescriptor> open_owner(const std::string& name, int flags) const;
  Result<FileDescriptor> open_lock_file() const;
  /// The directory with the files of the claim's owner and users.
  Result<FileDescriptor> open_records(const std::string& name) const;

  /// The claim must not exist. These three changes are durable when they return, and can be repeated after a failure.
  Result<> create(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                  const CloneSource* source) const;
  Result<> resize(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const;
  Result<> remove(const ClaimLock& lock, const std::string& name) const;

  /// Syncs the claims that exist. An earlier driver may have died just before it did so.
  Result<> make_durable() const;

  /// Removes what interrupted requests have left behind.
  Result<> collect_garbage() const;

  struct Space {
    std::int64_t total_bytes = 0;
    std::int64_t free_bytes = 0;
  };
  Result<Space> space() const;

 private:
  explicit Claims(SharedVolume& volume) : volume_(&volume) {}
  Result<ClaimLock> take_lock(const std::string& name, short type) const;
  Result<FileDescriptor> open_claim(const std::string& name) const;
  Result<> set_limit(const ClaimLock& lock, const std::string& claim, std::int64_t bytes) const;
  Result<> build(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                 const CloneSource* source) const;

  SharedVolume* volume_;
  FileDescriptor root_;
  FileDescriptor top_;
  FileDescriptor claims_;
  FileDescriptor unfinished_;
};

/// The name of the provisioned claim whose whole data the mount shows.
std::optional<std::string> claim_shown_by(const MountEntry& mount);
/// Whether the mount shows the claim's data, also if the claim has been deleted since.
bool shows_claim(const MountEntry& mount, const std::string& name);
/// Whether the claim that the mount shows has not been deleted.
bool shows_live_claim(const MountEntry& mount, const std::string& name);

}  // namespace corral::csi
