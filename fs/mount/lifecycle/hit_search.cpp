#include "fs/mount/lifecycle/hit_search.h"

namespace corral {

/// The record also has the owners that have unlocked since. An upgrade from release 0.4.0 leaves only a lock's PID.
Task<LockHolders> find_holders(MountParts& mount, std::vector<BlockNo> files) {
  const Continuity& continuity = mount.front->continuity();
  std::map<std::pair<BlockNo, std::uint64_t>, std::uint32_t> held;
  for (const BlockNo file : files)
    for (const FileLock& lock : continuity.locks_on(file))
      held[{file, lock.owner}] = lock.process;
  std::vector<LostWriters::Locker> lockers = continuity.losses().writers().lockers();
  std::erase_if(lockers, [&held](const auto& locker) { return !held.contains({locker.inode, locker.owner}); });
  for (const LostWriters::Locker& locker : lockers)
    held.erase({locker.inode, locker.owner});
  LockHolders holders;
  co_await mount.helpers.run([&, number = mount.kernel_mount.device_number()] {
    for (const auto& [lock, process] : held)
      if (const std::optional<ProcessIdentity> identity = identify_process(process))
        lockers.push_back({lock.first, lock.second, find_job(*identity, false)});
    holders = find_lock_holders(number, files, lockers);
  });
  co_return holders;
}

Task<std::vector<Hit>> find_hits(MountParts& mount, std::vector<BlockNo> locked, std::vector<BlockNo> written) {
  const LostWriters& writers = mount.front->continuity().losses().writers();
  std::vector<Hit> hits;
  // Without lostwriters=kill, a helper may still hold the lock for a writer, as the Proxmox VE plugin does for a guest.
  if (mount.arguments.lost_writers == MountArguments::LostWriters::kill)
    hits = hits_of_losers(writers);
  else
    written = locked;
  if (!locked.empty()) std::ranges::move((co_await find_holders(mount, locked)).jobs, std::back_inserter(hits));
  const auto openers = writers.opening_users({written.begin(), written.end()});
  co_await mount.helpers.run([&, number = mount.kernel_mount.device_number()] {
    std::ranges::move(find_descriptor_holders(number, written, openers), std::back_inserter(hits));
  });
  co_return hits;
}

}  // namespace corral
