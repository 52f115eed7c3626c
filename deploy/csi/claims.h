/// The claims on one volume. CSI calls a claim a volume.
///
///     kubernetes/claims/NAME/data         what pods see: a directory with a quota
///     kubernetes/claims/NAME/claim.json   the size, the name in Kubernetes, and the source of a clone
///     kubernetes/claims/NAME/owner        the last node that has had the claim to itself (ownership.h)
///     kubernetes/claims/NAME/user.NODE    that node has published the claim (claim_users.h)
///     kubernetes/static/HASH[.user.NODE]  the same for a static volume, which is any directory outside `kubernetes`
///     kubernetes/snapshots/NAME.snapshot  claim.json from the cut on, and data when the copy is complete
///     kubernetes/unfinished/NAME          a claim or snapshot that is being created or deleted
///     kubernetes/evictions                pods that must not write again (evictions.h)
///     kubernetes/lock                     a byte of this file is locked for each claim that is being changed or owned
///
/// One rename between the two directories creates or deletes a claim, so a claim is never seen incomplete. Whatever is
/// in `unfinished` without a lock is garbage. The locks are cluster-wide, and a fenced node rejoins only after their
/// holders are gone. A stalled driver therefore cannot undo the work of a driver on another node.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "deploy/csi/shared_volume.h"
#include "deploy/csi/volume_views.h"

namespace corral::csi {

/// The CSI volume ID, "VOLUME/NAME", or "VOLUME:/PATH" for a static volume. A snapshot has "VOLUME/NAME.snapshot".
struct ClaimId {
  std::string volume;
  std::string name;  ///< safe as a file name, or "/PATH"

  /// `requested` is any text. Unless it is plain, the name is its hash.
  static ClaimId for_request(std::string volume, const std::string& requested);
  static ClaimId for_snapshot(std::string volume, const std::string& requested);
  /// None for a text that has neither form of a claim's ID.
  static std::optional<ClaimId> parse(const std::string& text);
  static std::optional<ClaimId> parse_snapshot(const std::string& text);
  bool is_static() const { return name.starts_with('/'); }
  std::string text() const { return volume + (is_static() ? ":" : "/") + name; }
};

/// The text itself if it is plain, or else its hash.
std::string file_name_for(const std::string& text);
/// What the pods of the claim with this ClaimId::name see, as a path from the volume's root.
std::string data_path(const std::string& name);

struct ClaimRecord {
  std::int64_t capacity_bytes = 0;
  std::string source;  ///< the ID of the claim or snapshot that was copied, or empty
  // These four are in the words of Kubernetes. Release 0.2.0 did not record them.
  std::string name{};
  std::string name_space{};
  std::vector<std::string> access_modes{};
  std::vector<std::string> mount_options{};
  /// The storage class's limit for the sum of all sizes, as a multiple of the volume's size. 0 stands for no limit.
  double overcommit = 0;
  std::int64_t used_bytes = 0;  ///< of the source, when the copy began
  std::int64_t taken_at = 0;    ///< of a snapshot, in seconds since 1970
};

struct StoredSnapshot {
  ClaimRecord record;
  bool is_complete = false;
  std::string failure{};  ///< why its copy has failed, if that could be recorded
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

/// A claim or a snapshot that is about to be copied.
struct CloneSource {
  std::shared_ptr<const VolumeView> view{};
  FileDescriptor directory{};
  ClaimRecord record{};
  std::int64_t used_bytes = 0;

  /// Pods may be writing to a claim, so it is copied from a view. The caller holds a lock of the claim.
  Result<> switch_to_view(VolumeViews& views, const std::string& name);
};

/// An object serves one request. A method fails with NOT_FOUND if it needs a claim that does not exist.
class Claims {
 public:
  /// Mounts the volume if need be.
  static Result<Claims> open(SharedVolume& volume);
  static Result<Claims> open_mounted(SharedVolume& volume);

  /// Keeps the result of StallWatch::begin_call(), or drops it when the call has got its reply.
  void set_call(std::shared_ptr<const void> call) { call_ = std::move(call); }

  /// Fails with ABORTED if another request holds the lock, on any node.
  Result<ClaimLock> lock(const std::string& name) const;
  Result<ClaimLock> lock_shared(const std::string& name) const;
  /// One of those two, which waits a few seconds for a snapshot's lock. Its copy has that until after it is ready.
  Result<ClaimLock> lock_after_copy(const std::string& name, decltype(&Claims::lock) how) const;

  Result<ClaimRecord> record(const std::string& name) const;
  Result<FileDescriptor> open_data(const std::string& name) const;
  Result<CloneSource> open_source(const ClaimLock& lock, const std::string& name) const;
  Result<FileDescriptor> open_owner(const std::string& name, int flags) const;
  Result<FileDescriptor> open_lock_file() const;
  /// The directory with the files of the claim's owner and users.
  Result<FileDescriptor> open_records(const std::string& name) const;

  /// The first step in creating a claim or snapshot, which must not exist. It counts against the volume's capacity from
  /// now on. Fails with RESOURCE_EXHAUSTED if it would exceed ClaimRecord::overcommit, or if the copy would not fit.
  Result<> reserve(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const;
  /// Undoes reserve(). If that fails, collect_garbage() tries again.
  void discard(const ClaimLock& lock, const std::string& name) const;

  /// The last step. These three changes are durable when they return, and can be repeated after a failure.
  Result<> complete(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                    const CloneSource* source) const;
  Result<> resize(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const;
  Result<> remove(const ClaimLock& lock, const std::string& name) const;

  /// The step between those two for a snapshot, which exists from now on.
  Result<> record_cut(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const;
  /// Keeps the reason for later requests, if the volume allows that.
  void record_failure(const ClaimLock& lock, const std::string& name, const Error& reason) const;
  /// Call make_durable() before reporting it.
  Result<StoredSnapshot> snapshot(const std::string& name) const;
  Result<std::set<std::string>> snapshot_names() const;

  /// Syncs the claims and snapshots that exist. An earlier driver may have died just before it did so.
  Result<> make_durable() const;

  /// Removes what interrupted requests have left behind.
  Result<> collect_garbage() const;

  struct Space {
    std::int64_t total_bytes = 0;
    std::int64_t free_bytes = 0;
  };
  Result<Space> space() const;
  /// What that limit leaves for more claims, or for the claim `except`. It is negative if the limit is exceeded.
  Result<std::int64_t> uncommitted_bytes(double overcommit, const std::string& except = {}) const;

 private:
  explicit Claims(SharedVolume& volume) : volume_(&volume) {}
  Result<ClaimLock> take_lock(const std::string& name, short type, int command) const;
  Result<FileDescriptor> open_claim(const std::string& name) const;
  Result<> set_limit(const ClaimLock& lock, const std::string& claim, std::int64_t bytes) const;
  Result<> build(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                 const CloneSource* source) const;
  /// The caller writes the record before it drops the returned lock.
  Result<ClaimLock> admit(const std::string& name, const ClaimRecord& record, bool is_copy) const;
  Result<> check_copy_fits(const ClaimRecord& record) const;
  Result<std::map<std::string, ClaimRecord>> records_in(const std::string& directory) const;

  SharedVolume* volume_;
  std::shared_ptr<const void> call_;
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
