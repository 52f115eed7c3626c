// Clients that set and remove directory quotas under the others' work, and fill a directory that has a small limit.
#include <cstring>

#include <sys/stat.h>

#include "fs/core/projects.h"
#include "test/sim/cluster/judge.h"
#include "test/sim/cluster/simulation.h"
#include "test/sim/cluster/user.h"

namespace corral::sim {

void User::expect(const std::string& deed, int error, std::initializer_list<int> allowed) {
  tell(deed, error);
  if (error == 0 || std::ranges::find(allowed, error) != allowed.end() || excused()) return;
  simulation_.fail_run(fmt::format("node {}: {} ends with {}", host_.name(), deed, std::strerror(error)));
}

/// The limits exceed the disk, so the other clients never reach them.
Task<void> User::change_quota() {
  ++simulation_.report.deeds;
  const BlockNo root = host_.mount().root();
  std::vector<std::string> names{"shared"};
  const Result<> listed =
      co_await operations().names.list(root, 0, [&](std::string_view name, const DirectoryEntry&, DirectoryCookie) {
        if (name.starts_with("tree")) names.emplace_back(name);
        return true;
      });
  if (!listed) co_return expect("list the root", listed.error().code());
  const std::string name = names[random_.chance(1, 3) ? 0 : random_.below(names.size())];
  const auto entry = co_await operations().names.lookup(root, name);
  if (!entry) co_return expect("look up " + name, entry.error().code());
  Projects& projects = host_.filesystem().projects();
  if (random_.chance(1, 4)) {
    const Result<> removed = co_await projects.remove(entry->attributes.inode);
    expect("remove the quota of " + name, removed ? 0 : removed.error().code(), {ENODATA});
  } else {
    const std::uint64_t limit = random_.chance(1, 4) ? 0 : kDiskMebibytes << 8;
    const auto set = co_await projects.set(entry->attributes.inode, {.blocks = limit, .inodes = limit});
    expect("set a quota on " + name, set ? 0 : set.error().code());
  }
  operations().inodes.forget(entry->attributes.inode, 1);
}

Task<Result<>> User::fill(BlockNo directory) {
  // Nothing is created before the limits apply, so the usage must stay within the bound.
  CO_TRY(const auto figures, co_await operations().statistics(directory));
  if (figures.blocks != kLimitedBlocks)
    CO_TRY_VOID(
        co_await host_.filesystem().projects().set(directory, {.blocks = kLimitedBlocks, .inodes = kLimitedInodes}));
  const AlignedBuffer data(random_.chance(1, 2) ? random_.between(1, 1 << 20) : 1);
  NewNode node;
  node.mode = S_IFREG | 0644;
  for (std::uint64_t left = random_.between(1, 12); left > 0; --left) {
    const std::string name = name_text(static_cast<std::uint32_t>(random_.below(4 * kLimitedInodes)));
    const auto file = co_await operations().names.create(directory, name, node, Caller{});
    if (!file) {
      if (file.error().code() != EEXIST && file.error().code() != EDQUOT) co_return std::unexpected(file.error());
      const Result<> removed = co_await operations().names.unlink(directory, name);
      if (!removed && removed.error().code() != ENOENT) co_return removed;
      continue;
    }
    const auto written = co_await operations().files.write(file->attributes.inode, 0, data.span(), {});
    operations().inodes.forget(file->attributes.inode, 1);
    if (!written && written.error().code() != EDQUOT) co_return std::unexpected(written.error());
  }
  co_return Result<>{};
}

Task<void> User::fill_limited() {
  ++simulation_.report.deeds;
  NewNode node;
  node.mode = S_IFDIR | 0755;
  auto entry = co_await operations().names.create(host_.mount().root(), kLimitedName, node, Caller{});
  if (!entry && entry.error().code() == EEXIST)
    entry = co_await operations().names.lookup(host_.mount().root(), kLimitedName);
  if (!entry) co_return expect("find the limited directory", entry.error().code());
  const Result<> filled = co_await fill(entry->attributes.inode);
  operations().inodes.forget(entry->attributes.inode, 1);
  expect("fill the limited directory", filled ? 0 : filled.error().code());
}

}  // namespace corral::sim
