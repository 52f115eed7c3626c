#include "fs/scrub/damage_monitor.h"

#include "base/disk/bad_sectors.h"

namespace corral::scrub {

namespace {
/// For speed only: how soon this node shows what another has recorded.
constexpr Duration kBetweenRounds = std::chrono::seconds(1);
constexpr Duration kAfterFailure = std::chrono::seconds(10);
/// How long an unmount waits for the record's glocks, which a dead node may hold.
constexpr Duration kLongestEnding = std::chrono::seconds(2);
constexpr std::size_t kMostSuspects = 2 * ondisk::kDamageEntries;
}  // namespace

DamageMonitor::DamageMonitor(Filesystem& filesystem, Listener listener)
    : fs_(filesystem),
      listener_(std::move(listener)),
      file_(filesystem),
      wake_(filesystem.volume().executor),
      ended_(filesystem.volume().executor),
      background_(filesystem.volume().executor) {
  // A spectator takes no locks and replays no journal, so what it reads need not be consistent.
  if (!fs_.volume().options.spectator)
    fs_.volume().damage.set_reader([this](const DamageReport& report) { take(report); });
  fs_.volume().damage.on_shrunk = [this](BlockNo inode) { note_shrunk(inode); };
  background_.spawn(run());
}

DamageMonitor::~DamageMonitor() {
  fs_.volume().damage.set_reader({});
  fs_.volume().damage.on_shrunk = {};
}

Task<void> DamageMonitor::end() {
  ending_ = true;
  wake_.set();
  if (file_.has_changes() || !suspects_.empty())
    co_await ended_.wait_until(fs_.volume().executor.now() + kLongestEnding);
  given_up_ = true;
  if (token_) token_->cancel();
  co_await background_.join();
}

void DamageMonitor::note_leftover(const std::string& cause) {
  if (!file_.contains({DamageKind::leftover, {}}))
    file_.set(
        {.kind = DamageKind::leftover, .problem = "damage has left blocks or inodes that nothing refers to: " + cause});
}

void DamageMonitor::take(const DamageReport& report) {
  using enum DamageReport::Kind;
  const bool is_certain = report.error.kind() == ErrorKind::corrupt;
  const std::string problem = report.error.describe();
  // A lookup reports the inode, and its request then reports the same error for the directory.
  const bool is_echo = report.kind == inode && last_report_ == std::pair(report.object, problem);
  last_report_ = {report.directory, problem};
  if (is_echo || fs_.volume().withdrawn) return;
  if (report.kind == cut || report.kind == leak) note_leftover(problem);
  if (report.kind == group && is_certain)
    file_.set({.kind = DamageKind::group,
               .object = report.object,
               .block = report.object,
               .problem = fmt::format("resource group {} is damaged: {}", report.object.value, problem)});
  if (report.kind == inode) {
    if (file_.contains({is_certain ? DamageKind::inode : DamageKind::data, report.object})) return;
    if (is_certain) file_.set({.object = report.object, .directory = report.directory, .problem = problem});
    // The cache has already told bad sectors of metadata from other failures.
    if (!is_certain && (report.length_bytes == 0 || !may_be_bad_sector(report.error))) return;
  }
  wake_.set();
  if (report.kind == group || report.kind == leak || suspects_.size() >= kMostSuspects) return;
  Suspect& suspect = suspects_[report.object];
  suspect.directory = report.directory;
  suspect.was_cut |= report.kind == cut;
  suspect.has_shrunk |= report.kind == cut;
  suspect.has_failed |= is_certain;
  if (report.length_bytes == 0) return;
  suspect.first_block = report.offset_bytes >> fs_.volume().geometry.block_shift();
  suspect.end_block = suspect.first_block + fs_.volume().geometry.blocks_for(report.length_bytes) + 1;
}

void DamageMonitor::note_shrunk(BlockNo inode) {
  if (!file_.contains({DamageKind::inode, inode}) && !file_.contains({DamageKind::data, inode})) return;
  suspects_[inode].has_shrunk = true;
  wake_.set();
}

void DamageMonitor::record(const Verdict& verdict) {
  CHECK_INVARIANT(!verdict.is_sound());
  const Problem& first = verdict.problems.front();
  wake_.set();
  if (verdict.kind == DamageKind::leftover) return note_leftover(first.text);
  if (verdict.remedy == Remedy::repaired) {
    file_.erase({verdict.kind, verdict.object});
    if (verdict.losses.size() > verdict.unverified) note_leftover(first.text);
    return listener_.repaired(verdict);
  }
  Damage damage{.kind = verdict.kind,
                .object = verdict.object,
                .block = first.block,
                .directory = verdict.directory,
                .offset_bytes = verdict.offset_bytes,
                .path = verdict.path,
                .problem = first.text};
  if (damage.path.empty() && file_.contains(damage.key())) damage.path = file_.list().entries().at(damage.key()).path;
  file_.set(std::move(damage));
}

Task<Result<DamageMonitor::Located>> DamageMonitor::locate(BlockNo inode, BlockNo directory) {
  Located located{.directory = {}, .subject = {.address = inode}, .path = inode == fs_.root() ? "/" : ""};
  if (!directory) co_return located;
  auto held = co_await HeldDirectory::at(fs_, directory);
  const Result<std::string> name = held ? co_await (*held)->name_of(inode) : std::unexpected(held.error());
  if (is_dead_end(name) && !is_damage(name)) co_return located;
  CO_TRY(located.subject.name, name);
  located.directory = *std::move(held);
  located.subject.directory = located.directory->inode();
  located.path = (co_await located.directory->path()).value_or("...") + "/" + *name;
  co_return located;
}

Task<Result<Verdict>> DamageMonitor::check_whole(const Located& located, Checker::Repairs repairs) {
  Checker checker(fs_);
  Subject subject = located.subject;
  for (std::uint64_t from = 0;;) {
    CO_TRY(Verdict verdict, co_await checker.check_inode(subject, repairs, from));
    // It may only have been renamed.
    if (verdict.is_gone && std::exchange(subject.directory, nullptr) != nullptr) continue;
    verdict.path = located.path;
    if (!verdict.is_sound() || !verdict.resume) co_return verdict;
    from = *verdict.resume;
  }
}

Task<Result<>> DamageMonitor::review(Damage damage) {
  Checker checker(fs_);
  Verdict verdict;
  if (damage.kind == DamageKind::group) {
    ResourceGroups& groups = fs_.allocator().groups();
    CO_TRY_VOID(co_await groups.refresh());
    for (std::size_t index = 0; index < groups.count(); ++index) {
      if (groups.at(index).address() != damage.object) continue;
      CO_TRY(verdict, co_await checker.check_group(index, Checker::Repairs::none));
    }
  } else {
    CO_TRY(const Located located, co_await locate(damage.object, damage.directory));
    const std::uint64_t block = damage.offset_bytes >> fs_.volume().geometry.block_shift();
    CO_TRY(verdict, damage.kind == DamageKind::data ? co_await checker.check_data(located.subject, block, block + 1)
                                                    : co_await check_whole(located, Checker::Repairs::none));
    verdict.path = located.path;
  }
  if (verdict.is_sound() || verdict.kind != damage.kind) file_.erase(damage.key());
  if (!verdict.is_sound()) record(verdict);
  co_return Result<>{};
}

Task<Result<>> DamageMonitor::investigate(BlockNo inode, Suspect suspect) {
  CO_TRY(const Located located, co_await locate(inode, suspect.directory));
  if (suspect.has_failed) {
    // A truncate cannot count the blocks below a pointer that it cuts off.
    CO_TRY(const Verdict verdict,
           co_await check_whole(located, suspect.was_cut ? Checker::Repairs::block_count : Checker::Repairs::none));
    if (!verdict.is_sound()) record(verdict);
    if (verdict.is_gone) file_.erase({DamageKind::inode, inode});
  }
  Checker checker(fs_);
  for (std::optional<std::uint64_t> from = suspect.first_block; from && *from < suspect.end_block;) {
    Result<Verdict> verdict = co_await checker.check_data(located.subject, *from, suspect.end_block);
    if (!verdict) break;
    verdict->path = located.path;
    if (!verdict->is_sound()) record(*verdict);
    from = verdict->is_sound() ? verdict->resume : std::nullopt;
  }
  for (const DamageKind kind : {DamageKind::inode, DamageKind::data})
    if (suspect.has_shrunk && file_.contains({kind, inode}))
      CO_TRY_VOID(co_await review(file_.list().entries().at({kind, inode})));
  co_return Result<>{};
}

void DamageMonitor::announce() {
  std::erase_if(announced_, [this](Damage::Key key) { return !file_.contains(key); });
  for (const auto& [key, damage] : file_.list().entries())
    if (!suspects_.contains(damage.object) && announced_.insert(key).second) listener_.found(damage);
}

Task<Result<>> DamageMonitor::work() {
  for (std::size_t left = suspects_.size(); left > 0 && !given_up_; --left) {
    const auto suspect = suspects_.extract(suspects_.begin());
    const CancellationScope cancellable(token_.emplace(fs_.volume().executor));
    // After a failure the entry stays as the call has reported it.
    static_cast<void>(co_await investigate(suspect.key(), suspect.mapped()));
  }
  announce();
  if (given_up_) co_return Result<>{};
  const CancellationScope cancellable(token_.emplace(fs_.volume().executor));
  const Result<> stored = co_await file_.synchronize();
  if (is_damage(stored))
    file_.set(
        {.kind = DamageKind::overflow, .problem = "the record of damage cannot be used: " + stored.error().describe()});
  announce();
  co_return stored;
}

Task<void> DamageMonitor::run() {
  Volume& volume = fs_.volume();
  co_await volume.executor.yield();
  for (bool is_last = false; !is_last && !volume.withdrawn;) {
    is_last = ending_;
    wake_.reset();
    const Result<> done = co_await work();
    const std::string failure = done || given_up_ || volume.withdrawn ? "" : done.error().describe();
    if (std::exchange(last_failure_, failure) != failure && !failure.empty())
      volume.log.warning("cannot update the record of damage, so other nodes may not show all of it: {}", failure);
    if (!ending_) co_await wake_.wait_until(volume.executor.now() + (done ? kBetweenRounds : kAfterFailure));
  }
  ended_.set();
}

}  // namespace corral::scrub
