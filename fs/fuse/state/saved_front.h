/// What a FUSE server must know to continue another process's connection: what the kernel refers to, and what it may
/// have cached. An upgrade saves it exactly. After a crash it is read from the ledger, with the safe assumption for
/// everything else (ledger.h).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "fs/core/locks/file_locks.h"
#include "fs/fuse/state/known_to_kernel.h"
#include "fs/fuse/state/ledger.h"
#include "fs/fuse/state/volume_facts.h"

namespace corral {

/// What never changes while the kernel has the mount.
struct SavedConnection {
  VolumeFacts volume;
  std::uint32_t minor = 0;  ///< the kernel's protocol version
  std::uint64_t flags = 0;  ///< as agreed in FUSE_INIT
  bool reaches_mount = false;
};

struct SavedFront {
  struct Reference {
    BlockNo inode;
    std::uint64_t formal_number = 0;
    std::uint64_t lookups = 0;
    std::uint32_t voided = 0;  ///< see KernelReferences
  };
  struct Cached {
    BlockNo inode;
    KnownToKernel known;
  };
  struct OpenFile {
    BlockNo inode;
    HandleCounts handles;
    std::uint64_t stamp = 0;
    std::optional<std::uint64_t> stale_eof{};
    bool resized_elsewhere = false;
    std::optional<std::uint64_t> continuation{};
    bool has_silent_drops = false;
    bool is_parallel = false;
  };
  struct Lease {
    BlockNo directory;
    std::string name;
    BlockNo inode;
    Time until{};                        ///< the lease counts as revoked unless this is Time::max()
    std::vector<std::uint32_t> threads;  ///< those that may not have applied their replies
  };
  struct Listing {
    BlockNo directory;
    std::uint64_t handle = 0;
    bool outdated = false;
    bool complete = false;
  };
  struct LinkCount {
    BlockNo inode;
    std::uint32_t told = 0;
  };
  struct Removal {
    BlockNo directory;
    std::uint32_t thread = 0;
  };
  struct Lock {
    BlockNo inode;
    FileLock lock;
  };
  struct LockOwner {
    BlockNo inode;
    std::uint64_t handle = 0;
    std::uint64_t owner = 0;
  };
  using Handle = Ledger::OpenFile;
  struct FailedWrite {
    std::uint64_t handle = 0;
    std::uint32_t thread = 0;
    std::uint64_t least_size = 0;
  };

  std::uint64_t incarnations = 0;
  std::uint64_t handles_opened = 0;
  std::uint64_t first_valid_handle = 0;
  std::uint64_t first_directory_handle = 0;
  std::vector<Reference> references;
  std::vector<BlockNo> inexact;   ///< see KernelReferences::is_exact()
  std::vector<BlockNo> unlinked;  ///< to be freed, if they have no links, when the kernel forgets them
  std::vector<Cached> cached;
  std::vector<OpenFile> open_files;
  std::vector<Lease> leases;
  std::vector<BlockNo> doubted_directories;  ///< unused, but part of the format
  std::vector<Listing> listings;
  std::vector<LinkCount> link_counts;
  std::vector<Removal> removals;
  std::vector<Lock> locks;
  std::vector<LockOwner> lock_owners;
  std::vector<Handle> surviving_handles;  ///< see surviving_files.h
  std::vector<FailedWrite> failed_writes;
  std::vector<std::string> lock_requests;  ///< SETLKW requests without a reply, as the kernel sent them
};

void fields(auto& visit, SavedConnection& it) {
  visit(it.volume.root, it.volume.block_size, it.volume.shared, it.volume.read_only, it.volume.cache_bytes, it.minor,
        it.flags, it.reaches_mount);
}
void fields(auto& visit, SavedFront::Reference& it) {
  visit(it.inode, it.formal_number, it.lookups, it.voided);
}
void fields(auto& visit, SavedFront::Cached& it) {
  KnownToKernel& known = it.known;
  KernelSize::Saved size = known.size.save();
  visit(it.inode, size.low, size.expected, size.high, size.exposed, size.lowering, size.overwritten,
        size.truncates_pages, size.unsure, known.cached_end, known.created_in, known.permissions.mode,
        known.permissions.uid, known.permissions.gid, known.attributes);
  known.size = KernelSize::restore(size);
}
void fields(auto& visit, SavedFront::OpenFile& it) {
  HandleCounts& handles = it.handles;
  std::uint32_t bits = (it.has_silent_drops ? 1U : 0U) | (it.is_parallel ? 2U : 0U);
  visit(it.inode, handles.all, handles.reading, handles.buffered_reading, handles.writing, handles.buffered_writing,
        handles.dirtying, handles.page_writing, it.stamp, it.stale_eof, it.resized_elsewhere, it.continuation, bits);
  it.has_silent_drops = (bits & 1U) != 0;
  it.is_parallel = (bits & 2U) != 0;
}
void fields(auto& visit, SavedFront::Lease& it) {
  visit(it.directory, it.name, it.inode, it.until, it.threads);
}
void fields(auto& visit, SavedFront::Listing& it) {
  visit(it.directory, it.handle, it.outdated, it.complete);
}
void fields(auto& visit, SavedFront::LinkCount& it) {
  visit(it.inode, it.told);
}
void fields(auto& visit, SavedFront::Removal& it) {
  visit(it.directory, it.thread);
}
void fields(auto& visit, SavedFront::Lock& it) {
  visit(it.inode, it.lock.kind, it.lock.mode, it.lock.first, it.lock.last, it.lock.owner, it.lock.process);
}
void fields(auto& visit, SavedFront::LockOwner& it) {
  visit(it.inode, it.handle, it.owner);
}
void fields(auto& visit, SavedFront::Handle& it) {
  visit(it.inode, it.handle, it.flags, it.opener, it.formal_number, it.stamp, it.changed_at);
}
void fields(auto& visit, SavedFront::FailedWrite& it) {
  visit(it.handle, it.thread, it.least_size);
}
void fields(auto& visit, SavedFront& it) {
  visit(it.incarnations, it.handles_opened, it.first_valid_handle, it.first_directory_handle, it.references, it.inexact,
        it.unlinked, it.cached, it.open_files, it.leases, it.doubted_directories, it.listings, it.link_counts,
        it.removals, it.locks, it.lock_owners, it.surviving_handles, it.failed_writes, it.lock_requests);
}

}  // namespace corral
