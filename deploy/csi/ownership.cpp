#include "deploy/csi/ownership.h"

#include <algorithm>
#include <sstream>

#include <fcntl.h>

#include "base/check.h"
#include "base/disk/byte_lock.h"
#include "base/fnv.h"
#include "deploy/csi/claim_mounts.h"
#include "deploy/csi/claim_users.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/files.h"
#include "deploy/csi/keeper.h"
#include "deploy/csi/status.h"
#include "fs/control/mount_holds.h"

namespace corral::csi {

namespace {

/// The bytes below are those of Claims::lock(). Every keeper has a read lock on this one, so its mount waits for it
/// even if it has got no claim's lock.
constexpr off_t kKeeperByte = off_t{1} << 62;
/// A record of fixed size is overwritten in place, in its dinode. That is atomic, and works on a full volume.
constexpr std::size_t kOwnerBytes = 276;
constexpr const char* kUnknownUse =
    "was mounted by release 0.2.0, or its record is lost, so nothing keeps it on one node; delete its pods on this "
    "node";

off_t byte_of_claim(const std::string& name) {
  return kKeeperByte + 1 + static_cast<off_t>(fnv1a(name) >> 3);
}

/// Returns false on a conflict, which leaves the earlier lock as it was.
Result<bool> lock_byte(const FileDescriptor& file, off_t offset, short type) {
  const struct flock byte = lock_on_bytes(type, offset);
  if (fcntl(file.get(), F_OFD_SETLK, &byte) == 0) return true;
  if (errno == EAGAIN || errno == EACCES) return false;
  return fail_errno("locking kubernetes/lock");
}

struct Owner {
  std::string node;               ///< empty if no node has ever had the claim
  std::uint64_t incarnation = 0;  ///< 0 after the node has released it
};

}  // namespace

/// The work under one hold of the PublishedClaims, during which the keeper neither revokes nor exits.
class Ownership::Pass {
 public:
  static Result<> run(Ownership& ownership, const std::function<Result<>(Pass&)>& work) {
    const std::lock_guard alone(ownership.passing_);
    SharedVolume& volume = ownership.volume_;
    const std::optional<MountEntry> mount = top_mount_on(volume.mount_point());
    if (!mount) return refuse(Status::unavailable, "{} has just been unmounted", volume.mount_point());
    TRY(PublishedClaims published, PublishedClaims::lock(volume.published_directory(), PublishedClaims::Wait::yes));
    Pass pass(ownership, published, mount->device);
    TRY(pass.keeper_, Keeper::find(published, pass.device_, volume.log()));
    if (!pass.keeper_ || pass.keeper_->identity() != ownership.keeper_) ownership.locked_.clear();
    // Unmounting a target would let its next container write to the host's disk.
    TRY_VOID(place_hold(pass.device_, MountHold::binds, "corral-csi unmounts the claims of pods"));
    TRY_VOID(pass.find_unrecorded());
    Result<> done = work(pass);
    if (pass.keeper_) ownership.keeper_ = pass.keeper_->identity();
    if (pass.keeper_ && !published.any_kept()) pass.keeper_->dismiss(published, pass.device_);
    if (!published.any_revoked()) TRY_VOID(release_hold(pass.device_, MountHold::rejoin));
    return done;
  }

  Result<> settle_all() {
    TRY_VOID(become_evictable());
    Result<> outcome;
    for (const auto& [name, use] : std::map(published_.all()))
      if (const Result<> settled = settle(name); !settled) outcome = std::unexpected(settled.error().within(name));
    TRY_VOID(outcome);
    TRY_VOID(log_moves());
    return announce_evictable();
  }

  Result<> stand_in_for_keeper() {
    if (keeper_ || !has_lost_incarnation(device_)) return {};
    return allow_rejoin(published_, device_, volume_.log());
  }

  Result<> publish(const Publication& wanted, const std::function<Result<>()>& bind) {
    const std::string& name = wanted.name;
    TRY_VOID(become_evictable());
    TRY_VOID(settle(name));
    // kubelet repeats the call for running pods when it restarts.
    const std::vector<ClaimMount> mounts = mounts_of(subtree(name));
    const bool is_new =
        std::ranges::none_of(mounts, [&](const auto& one) { return one.mount.directory == wanted.target; });
    if (is_new && wanted.one_target && !mounts.empty())
      return refuse(Status::failed_precondition, "{} is in use on this node, and its access mode allows one user",
                    name);
    // The entry comes first, so that a lock is released even if the driver dies right after taking it.
    if (!published_.all().contains(name)) TRY_VOID(published_.set(name, Use::shared));
    if (use_of(name) == Use::unknown) return refuse(Status::failed_precondition, "{} {}", name, kUnknownUse);
    Result<> done = wanted.one_node ? make_exclusive(name) : keep_shared(name);
    if (done) done = refuse_evicted(wanted.target);
    if (done && is_new) done = admit(wanted);
    if (done) done = require_incarnation();
    if (done) done = bind();
    if (done || is_in_use(subtree(name))) return done;
    if (const Result<> released = release(name); !released)
      volume_.log().warning("cannot release {} yet: {}", name, released.error().describe());
    return done;
  }

 private:
  Pass(Ownership& ownership, PublishedClaims& published, dev_t device)
      : ownership_(ownership), volume_(ownership.volume_), published_(published), device_(device) {}

  Subtree subtree(const std::string& name) const { return {device_, data_path(name)}; }
  Use use_of(const std::string& name) const { return published_.all().at(name); }
  bool is_other(const Owner& owner) const { return !owner.node.empty() && owner.node != volume_.node(); }

  /// After a crash, a request waits for the rejoin (fs/fuse/waiting_requests.h), the rejoin for the keeper, and the
  /// keeper for this pass. So a pass must end instead of sending more requests. Safety does not depend on this check:
  /// the mount fails a request that is already waiting after 30 seconds.
  Result<> require_incarnation() const {
    if (!has_lost_incarnation(device_)) return {};
    return refuse(Status::unavailable, "the cluster has lost this node; try again when {} has rejoined",
                  volume_.mount_point());
  }

  Result<Claims> open_claims() const {
    TRY_VOID(require_incarnation());
    return Claims::open_mounted(volume_);
  }

  Result<> find_unrecorded() {
    for (const MountEntry& mount : table_) {
      const std::optional<std::string> name = mount.device == device_ ? claim_shown_by(mount) : std::nullopt;
      if (name && !published_.all().contains(*name) && !mounts_of(subtree(*name), table_).empty())
        TRY_VOID(published_.set(*name, Use::unknown));
    }
    return {};
  }

  Result<> add_user(const std::string& name) {
    TRY(const Claims claims, open_claims());
    TRY(const bool added, ClaimUsers(volume_, claims, name).add(ClaimUsers::Kind::any));
    if (added) ownership_.listed_.insert(name);
    return {};
  }

  /// Decides about a new pod.
  Result<> admit(const Publication& wanted) {
    using Kind = ClaimUsers::Kind;
    const std::string& name = wanted.name;
    TRY_VOID(add_user(name));
    if (!name.starts_with('/')) return {};
    // Persistent volumes with different access modes may name one directory. Each node adds itself before it looks for
    // the others, so two nodes cannot miss each other.
    TRY(const Claims claims, open_claims());
    const ClaimUsers users(volume_, claims, name);
    if (wanted.one_target) TRY_VOID(users.add(Kind::sole));
    TRY(std::vector<std::string> rivals, users.list(wanted.one_target ? Kind::any : Kind::sole));
    if (wanted.one_target) std::erase(rivals, volume_.member_name());
    if (rivals.empty()) return {};
    return refuse(Status::failed_precondition,
                  "{} is in use on node {}, and one of its persistent volumes is ReadWriteOncePod; it is free when the "
                  "pods there have stopped",
                  name, rivals.front());
  }

  Result<bool> is_deleted(const std::string& name) const {
    if (name.starts_with('/')) return false;
    TRY(const Claims claims, open_claims());
    const Result<FileDescriptor> claim = claims.open_records(name);
    if (!claim && status_of(claim.error()) != Status::not_found) return std::unexpected(claim.error());
    return !claim;
  }

  /// A keeper of release 0.4.0 would not revoke the shared claims.
  Result<> become_evictable() {
    if (ownership_.is_evictable_ != true || published_.is_evictable()) return {};
    TRY_VOID(require_incarnation());
    if (keeper_) {
      TRY(keeper_, keeper_->replace(volume_, device_));
    }
    return published_.set_evictable(true);
  }

  /// Every claim is settled. Other nodes may evict this one's pods only while the keeper would stop them all.
  Result<> announce_evictable() {
    const std::optional<bool> wanted = ownership_.is_evictable_;
    if (!wanted || !published_.is_evictable() || ownership_.enabled_on_ == device_) return {};
    TRY(const Evictions evictions, open_evictions());
    TRY_VOID(evictions.set_enabled(*wanted));
    if (!*wanted) return published_.set_evictable(false);
    ownership_.enabled_on_ = device_;
    return {};
  }

  Result<Evictions> open_evictions() const {
    TRY_VOID(require_incarnation());
    return Evictions::open(volume_);
  }

  /// Call this only with the rejoin held. The result is then true until the keeper has revoked all access again.
  Result<Evictions::Pods> evicted_pods() const {
    TRY(const Evictions evictions, open_evictions());
    return evictions.pods_of(volume_.node());
  }

  Result<> refuse_evicted(const std::string& target) const {
    TRY(const Evictions::Pods evicted, evicted_pods());
    if (!is_of_pods(target, evicted)) return {};
    return refuse(Status::failed_precondition, "the pod was evicted while node {} was fenced; delete it",
                  volume_.node());
  }

  /// Lets the claim's pods in again, after a rejoin.
  Result<> readmit(const std::string& name) {
    TRY(const Evictions::Pods evicted, evicted_pods());
    TRY_VOID(restore_access(subtree(name), evicted));
    ownership_.locked_.insert(name);
    return {};
  }

  /// A shared claim needs no lock, but the keeper if its pods may be evicted.
  Result<> keep_shared(const std::string& name) {
    if (!published_.is_evictable() || ownership_.locked_.contains(name)) return {};
    TRY_VOID(require_keeper());
    TRY_VOID(hold_rejoin(device_));
    return readmit(name);
  }

  Result<> require_keeper() {
    if (!keeper_) {
      TRY(const Claims claims, open_claims());
      TRY(const FileDescriptor file, claims.open_lock_file());
      TRY(const bool locked, lock_byte(file, kKeeperByte, F_RDLCK));
      if (!locked) return refuse(Status::aborted, "another program has locked all of kubernetes/lock");
      TRY(keeper_, Keeper::start(volume_, device_, file));
    }
    return require_incarnation();
  }

  Result<bool> lock(const std::string& name, short type) {
    TRY_VOID(require_keeper());
    TRY(const FileDescriptor file, keeper_->borrow());
    return lock_byte(file, byte_of_claim(name), type);
  }

  Result<> unlock(const std::string& name) {
    ownership_.locked_.erase(name);
    if (keeper_) TRY_VOID(lock(name, F_UNLCK));
    return {};
  }

  Result<Owner> read_owner(const std::string& name) const {
    TRY(const Claims claims, open_claims());
    const Result<FileDescriptor> file = claims.open_owner(name, O_RDONLY);
    if (!file) return is_gone(file.error()) ? Result<Owner>() : std::unexpected(file.error());
    TRY(const std::string text, read_all(*file));
    Owner owner;
    std::istringstream(text) >> owner.node >> owner.incarnation;
    return owner;
  }

  Result<> write_owner(const std::string& name, std::uint64_t incarnation) const {
    TRY(const Claims claims, open_claims());
    const Result<FileDescriptor> file = claims.open_owner(name, O_WRONLY | O_CREAT);
    // Pods must start on a full volume, to free space. The lock alone protects the claim then.
    if (!file) return file.error().code() == ENOSPC ? Result<>() : std::unexpected(file.error());
    const std::string text = fmt::format("{} {}", volume_.node(), incarnation);
    TRY_VOID(write_at(*file, fmt::format("{:{}}\n", text, kOwnerBytes - 1), 0));
    return sync_file(*file);
  }

  /// The caller has the write lock.
  Result<> become_owner(const std::string& name) {
    TRY_VOID(hold_rejoin(device_));
    TRY(const std::uint64_t incarnation, volume_.incarnation());
    TRY_VOID(write_owner(name, incarnation));
    return published_.set(name, Use::exclusive);
  }

  Result<> make_exclusive(const std::string& name) {
    if (use_of(name) == Use::exclusive) {
      CHECK_INVARIANT(ownership_.locked_.contains(name));
      return {};
    }
    TRY(bool free, lock(name, F_WRLCK));
    TRY(const Owner owner, read_owner(name));
    const bool is_taken = is_other(owner) && owner.incarnation != 0;
    if (free && is_taken) {
      const Result<SharedVolume::Members> members = volume_.members();
      free = members && !members->contains(owner.incarnation);
      if (!free) TRY_VOID(lock(name, F_UNLCK));
      TRY_VOID(members);
    }
    if (free) {
      TRY_VOID(become_owner(name));
      ownership_.locked_.insert(name);
      return {};
    }
    return refuse(Status::failed_precondition,
                  "{} is in use on {}, and its access mode allows one node; it is free when the pods there have "
                  "stopped or that node is fenced",
                  name, is_taken ? "node " + owner.node : "another node");
  }

  Result<> release(const std::string& name) {
    // No other node writes the file while it has the incarnation of a member.
    TRY(const Owner owner, read_owner(name));
    if (owner.node == volume_.node()) {
      TRY(const std::uint64_t incarnation, volume_.incarnation());
      if (owner.incarnation == incarnation) TRY_VOID(write_owner(name, 0));
    }
    TRY_VOID(unlock(name));
    ownership_.listed_.erase(name);
    ownership_.unknown_.erase(name);
    TRY(const Claims claims, open_claims());
    TRY_VOID(ClaimUsers(volume_, claims, name).remove());
    return published_.remove(name);
  }

  Result<> settle(const std::string& name) {
    if (!published_.all().contains(name)) return {};
    if (!is_in_use(subtree(name), table_)) return release(name);
    if (!ownership_.listed_.contains(name))
      if (Result<> added = add_user(name); !added && status_of(added.error()) != Status::not_found) return added;
    if (use_of(name) == Use::unknown && ownership_.unknown_.insert(name).second)
      volume_.log().warning("{} {}", name, kUnknownUse);
    if (use_of(name) != Use::exclusive) return keep_shared(name);
    return ownership_.locked_.contains(name) ? Result<>() : lock_again(name);
  }

  /// The claim is mounted, but this driver has not locked it through this keeper.
  Result<> lock_again(const std::string& name) {
    TRY(const bool deleted, is_deleted(name));
    if (deleted) return give_up(name, "has been deleted");
    TRY(const bool locked, lock(name, F_WRLCK));
    TRY(const Owner owner, read_owner(name));
    if (is_other(owner)) return give_up(name, "has moved to node " + owner.node);
    if (!locked) return refuse(Status::aborted, "another node has the lock of {}; trying again", name);
    TRY_VOID(become_owner(name));
    return readmit(name);
  }

  Result<> give_up(const std::string& name, const std::string& why) {
    TRY_VOID(revoke_access(subtree(name), Cover::moved, volume_.log()));
    volume_.log().warning("{} {}; delete its pods on this node", name, why);
    ownership_.moved_.insert(name);
    return release(name);
  }

  /// The keeper may have given a claim up, and its log is not the one that kubectl shows.
  Result<> log_moves() {
    std::set<std::string> moved;
    for (const MountEntry& cover : read_mount_table()) {
      const auto mount = cover_of(cover) == Cover::moved ? mount_under_covers(cover.directory) : std::nullopt;
      if (!mount || mount->device != device_) continue;
      const std::string name = claim_shown_by(*mount).value_or(mount->root);
      if (!moved.insert(name).second || ownership_.moved_.contains(name)) continue;
      TRY(const Owner owner, read_owner(name));
      if (is_other(owner))
        volume_.log().warning("{} has moved to node {}; delete its pods on this node", name, owner.node);
    }
    ownership_.moved_ = std::move(moved);
    return {};
  }

  Ownership& ownership_;
  SharedVolume& volume_;
  PublishedClaims& published_;
  dev_t device_;
  std::vector<MountEntry> table_ = read_mount_table();
  std::optional<Keeper> keeper_;
};

Result<> Ownership::publish(const Publication& wanted, const std::function<Result<>()>& bind) {
  return Pass::run(*this, [&](Pass& pass) { return pass.publish(wanted, bind); });
}

Result<> Ownership::settle() {
  return Pass::run(*this, &Pass::settle_all);
}

Result<> Ownership::reconcile() {
  const std::optional<MountEntry> mount = top_mount_on(volume_.mount_point());
  if (!mount || !mount->is_corral()) return {};
  if (mount_problem(*mount).empty()) return settle();
  const dev_t device = mount->device;
  if (!read_hold(device, MountHold::rejoin) || !has_lost_incarnation(device)) return {};
  return Pass::run(*this, &Pass::stand_in_for_keeper);
}

}  // namespace corral::csi
