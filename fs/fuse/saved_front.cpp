// Saves and restores the FUSE server's state. These are members of the classes whose state they move.
#include "fs/fuse/state/saved_front.h"

#include <algorithm>

#include <sys/stat.h>

#include "fs/fuse/requests/file_requests.h"

namespace corral {

void FileHandles::save(SavedFront& saved) const {
  saved.handles_opened = opened_;
  saved.first_valid_handle = first_of_incarnation_;
  saved.first_directory_handle = first_of_directories_;
}

void FileHandles::restore(const SavedFront& saved) {
  opened_ = saved.handles_opened;
  first_of_incarnation_ = saved.first_valid_handle;
  first_of_directories_ = saved.first_directory_handle;
}

void KernelReferences::save(Filesystem& filesystem, SavedFront& saved) const {
  for (const auto& [inode, known] : filesystem.inodes().known(root_))
    saved.references.push_back({inode, known.formal_number, known.lookups, times_voided(inode)});
  for (const auto& [inode, doubt] : inexact_)
    saved.inexact.push_back(inode);
  for (const InodeRef& inode : filesystem.inodes().unlinked_inodes())
    saved.unlinked.push_back(inode->address());
}

void KernelReferences::restore(const SavedFront& saved) {
  for (const SavedFront::Reference& reference : saved.references) {
    known_.emplace_hint(known_.end(), reference.inode, KnownInode{reference.formal_number, reference.lookups});
    if (reference.voided != 0) voided_.emplace(reference.inode, reference.voided);
  }
  for (const BlockNo inode : saved.inexact)
    inexact_[inode] = true;
}

void KernelCaches::save(SavedFront& saved) const {
  saved.cached.reserve(known_.size());
  // The format has no field for former_end.
  for (const auto& [inode, known] : known_)
    saved.cached.emplace_back(inode, *known).known.cached_end = std::max(known->cached_end, known->former_end);
  for (const auto& [inode, file] : open_) {
    const InodeRef known = context_.filesystem->inodes().find(inode);
    saved.open_files.push_back({.inode = inode,
                                .handles = file->handles(),
                                .stamp = known ? known->stamp : 0,
                                .stale_eof = file->size().stale_eof(),
                                .resized_elsewhere = file->size().was_resized_elsewhere(),
                                .continuation = file->lock().continuation(),
                                .has_silent_drops = file->pages().has_silent_drops(),
                                .is_parallel = file->is_parallel()});
  }
  leases_.save(saved);
  links_.save(saved);
  listings_.save(saved);
}

void KernelCaches::restore(const SavedFront& saved) {
  for (const SavedFront::Cached& cached : saved.cached) {
    const auto& known = known_[cached.inode] = std::make_shared<KnownToKernel>(cached.known);
    known->file.reset();
    known->former_end = known->cached_end;
    // Release 0.4.0 gives these attributes no timeout, and the gate needs one (DentryLeases::attribute_timeout()).
    if (context_.shared && S_ISDIR(known->permissions.mode))
      context_.channel.invalidate_attributes(context_.numbers.to_node(cached.inode));
  }
  for (const SavedFront::OpenFile& open : saved.open_files) {
    const std::shared_ptr<CachedFile> file = add_handle(open.inode);
    file->set_handles(open.handles, open.is_parallel);
    if (open.stale_eof) file->size().note_stale_eof(*open.stale_eof);
    if (open.resized_elsewhere) file->size().note_resized_elsewhere();
    file->lock().set_continuation(open.continuation);
    if (open.has_silent_drops) file->pages().assume_silent_refills();
  }
  leases_.restore(saved);
  links_.restore(saved);
  listings_.restore(saved);
}

void DentryLeases::save(SavedFront& saved) const {
  for (const auto& [address, directory] : directories_) {
    for (const auto& [name, lease] : directory->leases) {
      const bool is_valid = lease->state == State::valid && !std::ranges::contains(directory->removal.leases, lease);
      SavedFront::Lease& one =
          saved.leases.emplace_back(address, lease->name, lease->inode, is_valid ? Time::max() : Time{});
      for (const Reply reply : lease->replies)
        if (!replies_.is_applied(reply)) one.threads.push_back(reply.thread);
    }
  }
}

/// The ledger may have a name once for each thread, and several names for one thread.
void DentryLeases::restore(const SavedFront& saved) {
  for (const SavedFront::Lease& one : saved.leases) {
    const LeaseRef lease = find_or_add({one.directory, one.name}, one.inode);
    for (const std::uint32_t thread : one.threads)
      expect(*lease, replies_.expect(thread));
    if (one.until != Time::max()) revoke(*lease);
  }
  context_.ledger.drop_inherited_leases();
}

void LinkCounts::save(SavedFront& saved) const {
  for (const auto& [inode, linked] : linked_)
    saved.link_counts.push_back({inode, linked.told});
  for (const Removal& removal : unapplied_)
    saved.removals.push_back({removal.directory, removal.thread});
}

void LinkCounts::restore(const SavedFront& saved) {
  for (const SavedFront::LinkCount& count : saved.link_counts)
    linked_[count.inode] = {.told = count.told, .last_read = count.told};
  for (const SavedFront::Removal& removal : saved.removals)
    unapplied_.push_back({.directory = removal.directory, .thread = removal.thread, .number = ++removals_});
}

void Listings::save(SavedFront& saved) const {
  for (const auto& [directory, listing] : listings_)
    saved.listings.push_back({directory, listing.handle, listing.outdated, listing.complete});
}

void Listings::restore(const SavedFront& saved) {
  for (const SavedFront::Listing& listing : saved.listings)
    listings_[listing.directory] = {listing.handle, listing.outdated, listing.complete};
}

void LockRequests::save(SavedFront& saved) const {
  for (const BlockNo inode : held_.files())
    for (const FileLock& lock : held_.on(inode))
      saved.locks.push_back({inode, lock});
  for (const auto& [inode, handle, kind, owner] : handles_.uses())
    saved.lock_owners.push_back({inode, handle, owner});
}

/// An owner with several handles is a process, whose FLUSH ignores them, or an open file that has replaced closed ones.
void LockRequests::restore(const SavedFront& saved) {
  std::map<std::pair<BlockNo, std::uint64_t>, std::uint64_t> newest_handle;
  for (const SavedFront::LockOwner& owner : saved.lock_owners) {
    std::uint64_t& handle = newest_handle[{owner.inode, owner.owner}];
    handle = std::max(handle, owner.handle);
  }
  for (const SavedFront::Lock& lock : saved.locks) {
    const auto found = newest_handle.find({lock.inode, lock.lock.owner});
    record(lock.inode, found != newest_handle.end() ? found->second : LockHandles::kUnknown, lock.lock);
  }
}

void SurvivingFiles::save(SavedFront& saved) const {
  for (const auto& [inode, file] : files_)
    for (const auto& [handle, flags] : file.flags)
      saved.surviving_handles.push_back({inode, handle, flags, file.opener, file.identity.formal_number,
                                         file.stamp_for_successor(), file.identity.changed_at});
}

void FileRequests::save(SavedFront& saved) const {
  for (const auto& [handle, failed] : failed_writes_)
    saved.failed_writes.push_back({handle, failed.thread, failed.least_size});
}

void FileRequests::restore(const SavedFront& saved) {
  for (const SavedFront::FailedWrite& failed : saved.failed_writes)
    failed_writes_[failed.handle] = {.thread = failed.thread, .least_size = failed.least_size};
}

}  // namespace corral
