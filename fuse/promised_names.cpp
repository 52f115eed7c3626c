#include "fuse/promised_names.h"

#include <algorithm>

namespace corral {

namespace {
constexpr std::chrono::seconds kPromise{2};
/// The kernel counts from when the process that asked runs again. Relied on only where a name cannot be dropped.
constexpr Duration kLateStart = std::chrono::milliseconds(250);
constexpr Duration kLeastForDropping = std::chrono::milliseconds(10);
/// All of them are compared each time that the glock comes back.
constexpr std::size_t kMostInDirectory = 4096;
/// With promises of some 128 bytes they take a sixteenth of cache=.
constexpr std::size_t kCacheBytesForEach = 2048;
constexpr std::size_t kMostThreads = 8;
}  // namespace

PromisedNames::PromisedNames(KernelSide& side)
    : side_(side),
      most_(side.filesystem->volume().options.cache_bytes / kCacheBytesForEach),
      threads_(side.loop, kMostThreads) {}

std::uint64_t PromisedNames::promise(BlockNo directory, const std::string& name, BlockNo inode) {
  const Time now = side_.loop.executor().recent();
  forget_old(now);
  Directory& known = directories_[directory];
  const bool has_room = (count_ < most_ && known.names.size() < kMostInDirectory) || known.names.contains(name);
  if (known.doubt != 0 || !has_room) return 0;
  if (known.names.insert_or_assign(name, Promise{inode, now + kPromise}).second) ++count_;
  return kPromise.count();
}

void PromisedNames::forget_old(Time now) {
  if (now < next_forgetting_ || side_.channel.holds_any()) return;
  next_forgetting_ = now + std::chrono::seconds(1);
  count_ = 0;
  for (auto& [address, directory] : directories_) {
    std::erase_if(directory.names,
                  [now](const auto& one) { return one.second.until + KernelSide::kLongestTakingIn < now; });
    count_ += directory.names.size();
  }
  std::erase_if(directories_, [](const auto& one) { return one.second.names.empty(); });
}

PromisedNames::Names::node_type PromisedNames::take(BlockNo directory, std::string_view name) {
  const auto known = directories_.find(directory);
  if (known == directories_.end()) return {};
  Names& names = known->second.names;
  const auto found = names.find(name);
  return found != names.end() ? names.extract(found) : Names::node_type();
}

void PromisedNames::changed(BlockNo directory, std::string_view name) {
  take(directory, name);
}

void PromisedNames::moved(BlockNo from, const std::string& old_name, BlockNo to, const std::string& new_name,
                          bool exchange) {
  const Names::node_type source = take(from, old_name);
  const Names::node_type target = take(to, new_name);
  if (source) directories_[to].names.emplace(new_name, source.mapped());
  if (target && exchange) directories_[from].names.emplace(old_name, target.mapped());
  if (!in_doubt(from) && !in_doubt(to)) return;
  doubt(from);
  doubt(to);
}

void PromisedNames::renew_all() {
  const Time until = side_.loop.executor().now() + kPromise;
  for (auto& [address, directory] : directories_)
    for (auto& [name, promise] : directory.names)
      promise.until = until;
}

void PromisedNames::doubt(BlockNo directory) {
  if (const auto known = directories_.find(directory); known != directories_.end()) known->second.doubt = ++doubts_;
}

void PromisedNames::doubt_all() {
  for (auto& [address, directory] : directories_)
    directory.doubt = ++doubts_;
}

bool PromisedNames::in_doubt(BlockNo directory) const {
  const auto known = directories_.find(directory);
  return known != directories_.end() && known->second.doubt != 0;
}

Task<Result<>> PromisedNames::confirm(BlockNo directory) {
  Executor& executor = side_.loop.executor();
  forget_old(executor.recent());
  if (!in_doubt(directory)) co_return Result<>{};
  CO_TRY(Directory changed, co_await find_changed(directory));
  Time run_out = executor.now() + kLeastForDropping;
  for (const auto& [name, promise] : changed.names)
    run_out = std::max(run_out, promise.until + kLateStart);
  const auto dropped = std::make_shared<Event>(executor);
  side_.work.spawn(drop(directory, std::move(changed), dropped));
  static_cast<void>(co_await dropped->wait_until(run_out));
  co_return Result<>{};
}

Task<Result<PromisedNames::Directory>> PromisedNames::find_changed(BlockNo directory) {
  Filesystem& filesystem = *side_.filesystem;
  const Time all_run_out = side_.loop.executor().now() + kPromise + kLateStart;
  // umount(8) looks at the root, and must not wait for a dead node that has it.
  if (directory == filesystem.root() && !co_await filesystem.upkeep().root_is_to_be_had()) {
    co_await side_.loop.executor().sleep_until(all_run_out);
    co_return Directory{};
  }
  CO_TRY(const LockedInode locked, co_await filesystem.operations().inodes.lock(directory, GlockMode::shared));
  Directory changed = directories_[directory];
  if (!locked.is_directory() || locked.dinode().nlink == 0) co_return changed;
  for (auto one = changed.names.begin(); one != changed.names.end();) {
    const auto found = co_await filesystem.directories().lookup(locked, one->first);
    const bool same =
        found ? found->address == one->second.inode : found.error().code() == ENOENT && one->second.inode == BlockNo(0);
    one = same ? changed.names.erase(one) : std::next(one);
  }
  co_return changed;
}

Task<void> PromisedNames::drop(BlockNo directory, Directory changed, std::shared_ptr<Event> dropped) {
  if (!changed.names.empty() && !side_.channel.closed()) {
    auto tell = [kernel = side_.channel.notifier(), node = side_.node_of(directory), names = changed.names] {
      for (const auto& [name, promise] : names)
        kernel.invalidate_name(node, name);
    };
    co_await threads_.run(std::move(tell));
  }
  Directory& known = directories_[directory];
  for (const auto& [name, promise] : changed.names)
    if (const auto found = known.names.find(name); found != known.names.end() && found->second == promise)
      known.names.erase(found);
  if (known.doubt == changed.doubt) known.doubt = 0;
  dropped->set();
}

}  // namespace corral
