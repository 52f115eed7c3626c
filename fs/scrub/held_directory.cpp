#include "fs/scrub/held_directory.h"

#include <climits>

namespace corral::scrub {

namespace {
constexpr std::size_t kNamesPerListing = 128;

/// The first place of the next slot of the hash table.
DirectoryCookie after_slot_of(const LockedInode& directory, DirectoryCookie cookie) {
  const std::uint32_t depth = directory.is_hashed_directory() ? directory.dinode().depth.value() : 0;
  return (cookie | (kLastCookie >> depth)) + 1;
}
}  // namespace

HeldDirectory::HeldDirectory(Filesystem& filesystem, InodeRef inode) : fs_(filesystem), inode_(std::move(inode)) {
  ++inode_->opens;
}

HeldDirectory::~HeldDirectory() {
  --inode_->opens;
  fs_.reclaimer().reclaim_if_unused(inode_);
}

Task<Result<HeldDirectory::Pointer>> HeldDirectory::hold(Filesystem& filesystem, const LockedInode& locked) {
  if (!locked.is_directory()) co_return fail(ENOTDIR);
  if (locked.dinode().nlink == 0) co_return fail(ESTALE);
  CO_TRY_VOID(co_await filesystem.inodes().pin(locked.reference()));
  co_return Pointer(new HeldDirectory(filesystem, locked.reference()));
}

Task<Result<HeldDirectory::Pointer>> HeldDirectory::at(Filesystem& filesystem, BlockNo address) {
  // These two are never freed, so they need no bitmap, which may be damaged.
  for (const ondisk::InodeIdentity& top : {filesystem.superblock().root_dir, filesystem.superblock().master_dir}) {
    if (top.addr != address.value) continue;
    CO_TRY(InodeRef inode, filesystem.inodes().get(address, top.formal_ino));
    co_return Pointer(new HeldDirectory(filesystem, std::move(inode)));
  }
  CO_TRY(const LockedInode locked, co_await filesystem.operations().inodes.lock_if_there(address, std::nullopt));
  co_return co_await hold(filesystem, locked);
}

Task<Result<HeldDirectory::Pointer>> HeldDirectory::child(std::string name) const {
  CO_TRY(const LockedInode self, co_await fs_.inodes().lock(inode_, GlockMode::shared));
  CO_TRY(const DirectoryEntry entry, co_await fs_.directories().lookup(self, name));
  if (entry.address == self.address() || entry.address == fs_.root()) co_return fail(ENOTDIR);
  CO_TRY(InodeRef inode, fs_.inodes().get(entry.address, entry.formal_number));
  CO_TRY(const LockedInode locked, co_await fs_.inodes().lock(std::move(inode), GlockMode::shared));
  co_return co_await hold(fs_, locked);
}

Task<Result<BlockNo>> HeldDirectory::find(std::string name) const {
  CO_TRY(const LockedInode self, co_await fs_.inodes().lock(inode_, GlockMode::shared));
  CO_TRY(const DirectoryEntry entry, co_await fs_.directories().lookup(self, name));
  co_return entry.address;
}

Task<Result<std::deque<HeldDirectory::Name>>> HeldDirectory::list(DirectoryCookie cookie) const {
  CO_TRY(const LockedInode self, co_await fs_.inodes().lock(inode_, GlockMode::shared));
  std::deque<Name> names;
  const Directories::Sink collect = [&names](std::string_view name, const DirectoryEntry& entry, DirectoryCookie next) {
    if (name != "." && name != "..") names.push_back({std::string(name), entry.address, next - 1});
    return names.size() < kNamesPerListing;
  };
  for (; !CancellationToken::is_cancelled(); cookie = after_slot_of(self, cookie)) {
    const Result<> listed = co_await fs_.directories().list(self, cookie, collect);
    if (listed || !names.empty()) co_return names;
    if (!is_damage(listed)) co_return std::unexpected(listed.error());
  }
  co_return fail(EINTR);
}

Task<Result<std::string>> HeldDirectory::name_of(BlockNo inode) const {
  for (DirectoryCookie cookie = 0;;) {
    CO_TRY(const std::deque<Name> names, co_await list(cookie));
    if (names.empty()) co_return fail(ENOENT);
    if (const auto found = std::ranges::find(names, inode, &Name::address); found != names.end()) co_return found->text;
    cookie = names.back().place + 1;
    // A cached directory never waits, and the heartbeat needs the event loop.
    co_await fs_.volume().executor.sleep_for(std::chrono::microseconds(20));
  }
}

Task<Result<std::string>> HeldDirectory::path() const {
  std::string path;
  Pointer above;
  for (const HeldDirectory* here = this; path.size() < PATH_MAX; here = above.get()) {
    const BlockNo address = here->inode_->address();
    if (address == fs_.root()) co_return path;
    if (address.value == fs_.superblock().master_dir.addr) co_return kSystemPath + path;
    CO_TRY(const BlockNo parent, co_await here->find(".."));
    CO_TRY(above, co_await at(fs_, parent));
    CO_TRY(const std::string name, co_await above->name_of(address));
    path.insert(0, "/" + name);
  }
  co_return "..." + path;
}

}  // namespace corral::scrub
