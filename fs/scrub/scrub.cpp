#include "fs/scrub/scrub.h"

#include <ranges>

#include "base/quoted.h"

namespace corral::scrub {

using Stage = Position::Stage;

namespace {
constexpr std::uint64_t kStepCostBytes = 128 * Checker::kLeastCostBytes;
/// The stage of the groups checks what lies deeper.
constexpr std::size_t kDeepestWalk = 2048;
/// A chunk of `seen_` takes 64 bytes, and all of them at most a sixteenth of the cache.
constexpr std::uint64_t kCacheBytesPerChunk = 1024;
}  // namespace

void Scrub::mark_seen(BlockNo inode) {
  if (seen_.size() < fs_.volume().options.cache_bytes / kCacheBytesPerChunk)
    seen_[inode.value / kSeenPerChunk].set(inode.value % kSeenPerChunk);
}

bool Scrub::was_seen(BlockNo inode) const {
  const auto chunk = seen_.find(inode.value / kSeenPerChunk);
  return chunk != seen_.end() && chunk->second.test(inode.value % kSeenPerChunk);
}

void Scrub::count(const Coverage& coverage) {
  coverage_ += coverage;
  has_sealed_ |= coverage.newly_sealed != 0;
}

void Scrub::note(Position& position, Verdict verdict, std::string path) {
  if (verdict.is_sound()) return;
  CHECK_INVARIANT(!found_);
  verdict.path = std::move(path);
  monitor_.record(verdict);
  if (verdict.kind == DamageKind::leftover) return;
  position.unrepaired += verdict.remedy != Remedy::repaired ? 1 : 0;
  found_ = std::move(verdict);
}

/// Empty while the repair waits for a search, which the next call continues.
Task<Result<std::optional<Verdict>>> Scrub::check_inode(const Subject& subject, std::uint64_t from) {
  while (search_ && !search_->is_over()) {
    if (step_is_over()) co_return std::nullopt;
    CO_TRY_VOID(co_await search_->step());
  }
  CO_TRY(Verdict verdict, co_await checker_.check_inode(subject, repairs(), from));
  if (options_.repair && checker_.awaits_owner(verdict)) {
    if (!search_ || search_->block() != verdict.disputed) {
      search_.emplace(fs_.allocator().groups(), checker_, verdict.disputed, subject.address);
      co_return std::nullopt;
    }
    verdict.problems.front().repair.clear();
    verdict.remedy = Remedy::fsck;
  }
  search_.reset();
  co_return verdict;
}

Task<Result<Scrub::Visited>> Scrub::visit(Position& position, const Subject& subject, std::string path) {
  if (std::exchange(position.inode, subject.address) != subject.address) {
    position.file_block = 0;
    position.in_data = false;
    search_.reset();
  }
  Result<std::optional<Verdict>> checked;
  if (position.in_data)
    checked = co_await checker_.check_data(subject, position.file_block);
  else
    checked = co_await check_inode(subject, position.file_block);
  // The damage on the way to it has a finding of its own.
  if (is_damage(checked)) checked = Verdict{.is_gone = !position.in_data};
  CO_TRY(const std::optional<Verdict> concluded, std::move(checked));
  if (!concluded) co_return Visited::partly;
  const Verdict& verdict = *concluded;
  note(position, verdict, std::move(path));
  if (!was_seen(subject.address)) count(verdict.coverage);
  position.file_block = verdict.resume.value_or(0);
  if (verdict.resume) co_return Visited::partly;
  const bool is_first = !verdict.is_gone && !was_seen(subject.address);
  position.in_data = options_.data && verdict.has_data && is_first;
  if (position.in_data) co_return Visited::partly;
  position.inodes += is_first ? 1 : 0;
  if (is_first) mark_seen(subject.address);
  co_return verdict.is_directory ? Visited::directory : Visited::file;
}

/// The last name of the path is not followed, because its inode may be destroyed.
Task<Result<Subject>> Scrub::resolve_top(const Position& position, Level& top) {
  if (position.stage == Stage::system) {
    top.path = HeldDirectory::kSystemPath;
    co_return Subject{.address = BlockNo(fs_.superblock().master_dir.addr)};
  }
  Subject subject{.address = fs_.root()};
  for (const auto part : std::views::split(options_.path, '/')) {
    if (part.empty()) continue;
    CO_TRY(top.directory,
           top.directory ? co_await top.directory->child(subject.name) : co_await HeldDirectory::at(fs_, fs_.root()));
    subject.directory = top.directory->inode();
    subject.name.assign(part.begin(), part.end());
    if (subject.name == "." || subject.name == "..") co_return fail(EINVAL);
    CO_TRY(subject.address, co_await top.directory->find(subject.name));
    top.path += "/" + subject.name;
  }
  co_return subject;
}

/// Checks one name, or enters or leaves one directory. `levels` is shorter than the places while a step finds its way
/// back to where the last one has ended.
Task<Result<>> Scrub::advance(Position& position, std::vector<Level>& levels) {
  std::vector<DirectoryCookie>& places = position.places;
  const std::size_t depth = levels.size();
  CHECK_INVARIANT(depth != 0 && depth <= places.size());
  Level& level = levels.back();
  std::erase_if(level.names, [&](const HeldDirectory::Name& name) { return name.place < places[depth - 1]; });
  if (level.names.empty()) {
    auto names = co_await level.directory->list(places[depth - 1]);
    if (!names && !is_dead_end(names)) co_return std::unexpected(names.error());
    if (names) level.names = *std::move(names);
  }
  if (level.names.empty()) {
    levels.pop_back();
    places.resize(depth - 1);
    if (!places.empty()) ++places.back();
    co_return Result<>{};
  }
  const HeldDirectory::Name& name = level.names.front();
  std::string path = level.path + "/" + name.text;
  if (std::exchange(places[depth - 1], name.place) != name.place) places.resize(depth);
  if (places.size() == depth) {
    const Subject subject{level.directory->inode(), name.text, name.address};
    CO_TRY(const Visited visited, co_await visit(position, subject, std::move(path)));
    if (visited == Visited::directory && depth < kDeepestWalk)
      places.push_back(0);
    else if (visited != Visited::partly)
      ++places.back();
    co_return Result<>{};
  }
  auto child = co_await level.directory->child(name.text);
  if (!child && !is_dead_end(child)) co_return std::unexpected(child.error());
  // A directory that has lost its ".." could close a cycle.
  if (child &&
      std::ranges::none_of(levels, [&](const Level& above) { return above.directory->inode() == (*child)->inode(); })) {
    levels.push_back({*std::move(child), std::move(path)});
  } else {
    places.resize(depth);
    ++places.back();
  }
  co_return Result<>{};
}

Task<Result<bool>> Scrub::walk_tree(Position& position) {
  Level top;
  const Result<Subject> subject = co_await resolve_top(position, top);
  if (is_damage(subject))
    co_return fail(EIO, "{}: a directory above it is damaged, and must be scrubbed first: {}", escaped(options_.path),
                   subject.error().describe());
  if (!subject) co_return std::unexpected(subject.error().within(escaped(options_.path)));
  if (position.places.empty()) {
    const std::string shown_path = top.path.empty() ? "/" : top.path;
    CO_TRY(const Visited visited, co_await visit(position, *subject, shown_path));
    if (visited == Visited::directory) position.places = {0};
    co_return visited == Visited::file;
  }
  auto held =
      top.directory ? co_await top.directory->child(subject->name) : co_await HeldDirectory::at(fs_, subject->address);
  if (is_dead_end(held)) co_return true;
  CO_TRY(top.directory, std::move(held));
  std::vector<Level> levels;
  levels.push_back(std::move(top));
  while (!levels.empty() && !step_is_over())
    CO_TRY_VOID(co_await advance(position, levels));
  co_return levels.empty();
}

Task<Result<>> Scrub::walk_group(Position& position, std::size_t index) {
  const GroupArea group = fs_.allocator().groups().at(index);
  const std::uint64_t end = group.block_at(group.blocks()).value;
  if (position.next < group.first_block().value) {
    CO_TRY(const Verdict verdict, co_await checker_.check_group(index, repairs()));
    count(verdict.coverage);
    position.next = verdict.is_sound() ? group.first_block().value : end;
    note(position, verdict, "");
    co_return Result<>{};
  }
  const Result<BitmapView> bitmap = co_await checker_.bitmaps().take(index);
  if (!bitmap && !is_damage(bitmap)) co_return std::unexpected(bitmap.error());
  std::vector<BlockNo> unseen;
  for (std::uint32_t at = group.index_of(BlockNo(position.next)); bitmap && unseen.size() < kSeenPerChunk; ++at) {
    if (at < group.blocks()) at = bitmap->find(ondisk::BlockState::dinode, at);
    if (at >= group.blocks()) break;
    if (!was_seen(group.block_at(at))) unseen.push_back(group.block_at(at));
  }
  for (const BlockNo inode : unseen) {
    position.next = inode.value;
    if (step_is_over()) co_return Result<>{};
    // The first stage has checked the system files, whose glocks may be held for as long as a node is mounted.
    const auto recorded = monitor_.file().list().entries().find({DamageKind::inode, inode});
    if (recorded != monitor_.file().list().entries().end() &&
        recorded->second.path.starts_with(HeldDirectory::kSystemPath))
      continue;
    if (co_await checker_.is_system_inode(inode)) continue;
    const Subject subject{.address = inode};
    CO_TRY(const Visited visited, co_await visit(position, subject, ""));
    if (visited == Visited::partly) co_return Result<>{};
  }
  position.next = unseen.size() < kSeenPerChunk ? end : position.next + 1;
  co_return Result<>{};
}

Task<Result<bool>> Scrub::walk_groups(Position& position) {
  ResourceGroups& groups = fs_.allocator().groups();
  CO_TRY_VOID(co_await groups.refresh());
  const auto indexes = std::views::iota(std::size_t{0}, groups.count());
  const auto first = std::ranges::partition_point(indexes, [&](std::size_t index) {
    return groups.at(index).block_at(groups.at(index).blocks()).value <= position.next;
  });
  if (first != indexes.end()) CO_TRY_VOID(co_await walk_group(position, *first));
  co_return first == indexes.end();
}

/// The record's file may be damaged or out of space, which the monitor reports.
Task<Result<bool>> Scrub::review_record(const Position& position) {
  // doctor reads the seals from the disk. The journal reports its own failures.
  if (const auto changing = fs_.volume().try_change(); changing && has_sealed_)
    static_cast<void>(co_await fs_.journal()->empty_log());
  DamageFile& file = monitor_.file();
  const bool is_usable = (co_await file.synchronize()).has_value();
  const ondisk::DamageList list = file.list();
  for (const auto& [key, damage] : list.entries()) {
    if (damage.kind >= DamageKind::leftover) continue;
    if (const Result<> reviewed = co_await monitor_.review(damage); !reviewed && !is_damage(reviewed))
      co_return std::unexpected(reviewed.error());
  }
  if (is_usable && options_.path.empty() && position.unrepaired == 0) file.erase({DamageKind::overflow, {}});
  static_cast<void>(co_await file.synchronize());
  co_return true;
}

Task<Result<std::optional<Verdict>>> Scrub::step(Position& position) {
  found_.reset();
  coverage_ = {};
  // The walk reports a damaged journal, and meets a failure of the disk itself.
  if (!std::exchange(has_begun_, true)) static_cast<void>(co_await fs_.epoch().refresh());
  step_ends_at_ = checker_.cost_bytes() + kStepCostBytes;
  while (position.stage != Stage::done && !step_is_over()) {
    const Stage stage = position.stage;
    bool is_over = !options_.path.empty() && (stage == Stage::system || stage == Stage::groups);
    if (!is_over) {
      Task<Result<bool>> walk = stage == Stage::record   ? review_record(position)
                                : stage == Stage::groups ? walk_groups(position)
                                                         : walk_tree(position);
      CO_TRY(is_over, co_await std::move(walk));
    }
    if (is_over)
      position = {.stage = static_cast<Stage>(std::to_underlying(stage) + 1),
                  .inodes = position.inodes,
                  .unrepaired = position.unrepaired};
  }
  co_return std::move(found_);
}

}  // namespace corral::scrub
