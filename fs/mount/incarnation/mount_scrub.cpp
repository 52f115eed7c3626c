#include "fs/mount/incarnation/mount_scrub.h"

#include "base/ondisk/field_table.h"
#include "base/quoted.h"
#include "fs/core/space/shared_totals.h"
#include "fs/scrub/sealing.h"

namespace corral {

using nlohmann::json;

namespace {
using ScrubStage = scrub::Position::Stage;

constexpr std::size_t kMostScrubsKept = 2;
constexpr std::size_t kPositionFields = 7;
constexpr std::array kScrubStages{"system files", "files", "resource groups", "record", "done"};
constexpr std::array kScrubRemedies{"repair", "repaired", "fsck", "restore"};

std::optional<std::uint64_t> block_or_null(BlockNo block) {
  return block ? std::optional(block.value) : std::nullopt;
}

reports::DamagedObject describe_object(ondisk::DamageKind kind, BlockNo object, const std::string& path) {
  return {.kind = std::string(name_of(kind)),
          .inode = kind == ondisk::DamageKind::group ? std::nullopt : block_or_null(object),
          .path = path.empty() ? std::nullopt : std::optional(escaped(path))};
}

reports::ScrubFinding describe_verdict(const scrub::Verdict& verdict) {
  reports::ScrubFinding finding{.object = describe_object(verdict.kind, verdict.object, verdict.path),
                                .remedy = kScrubRemedies.at(std::to_underlying(verdict.remedy))};
  const bool is_repairable = verdict.remedy <= scrub::Remedy::repaired;
  if (is_repairable) finding.losses = verdict.losses;
  for (const scrub::Problem& problem : verdict.problems)
    finding.problems.push_back({.block = problem.block.value,
                                .problem = escaped(problem.text),
                                .repair = is_repairable ? problem.repair : ""});
  return finding;
}

std::string describe_repair(const scrub::Verdict& verdict) {
  const scrub::Damage damage{.path = verdict.path, .problem = verdict.problems.front().text};
  return escaped(fmt::format("{}; lost: {}{}", damage.describe(), verdict.losses.empty() ? "nothing" : "",
                             fmt::join(verdict.losses, ", ")));
}

std::vector<std::uint64_t> encode_position(const scrub::Position& at) {
  std::vector<std::uint64_t> numbers{
      std::to_underlying(at.stage), at.next, at.inode.value, at.file_block, at.in_data, at.inodes, at.unrepaired};
  numbers.insert(numbers.end(), at.places.begin(), at.places.end());
  return numbers;
}

Result<scrub::Position> decode_position(const std::vector<std::uint64_t>& numbers) {
  if (numbers.size() < kPositionFields || numbers[0] >= kScrubStages.size())
    return fail(EINVAL, "the saved position is not valid; use --restart");
  return scrub::Position{.stage = static_cast<ScrubStage>(numbers[0]),
                         .places = {numbers.begin() + kPositionFields, numbers.end()},
                         .next = numbers[1],
                         .inode = BlockNo(numbers[2]),
                         .file_block = numbers[3],
                         .in_data = numbers[4] != 0,
                         .inodes = numbers[5],
                         .unrepaired = numbers[6]};
}
}  // namespace

reports::Damage summarize_damage(const ondisk::DamageList& list) {
  const std::size_t leftovers = list.entries().count({ondisk::DamageKind::leftover, {}});
  reports::Damage summary{.count = list.entries().size() - leftovers, .has_leftovers = leftovers != 0};
  for (const auto& [key, damage] : list.entries())
    summary.entries.push_back({.object = describe_object(damage.kind, damage.object, damage.path),
                               .block = block_or_null(damage.block),
                               .time = damage.seconds,
                               .problem = damage.problem});
  return summary;
}

MountScrub::MountScrub(Filesystem& filesystem, const TellEvent& tell, std::function<void(BlockNo)> changed)
    : fs_(filesystem),
      monitor_(filesystem, {.found =
                                [this, tell](const scrub::Damage& damage) {
                                  fs_.volume().log.error("the volume is damaged: {}; see corral status",
                                                         damage.describe());
                                  tell("damage", damage.describe());
                                },
                            .repaired =
                                [tell, changed = std::move(changed)](const scrub::Verdict& verdict) {
                                  changed(verdict.object);
                                  if (verdict.directory) changed(verdict.directory);
                                  tell("repaired", describe_repair(verdict));
                                }}),
      gate_(filesystem.volume().executor) {}

Task<Result<json>> MountScrub::step(const json& sent) {
  const Volume& volume = fs_.volume();
  CO_TRY(const auto request, decode<reports::ScrubRequest>(sent));
  scrub::Options options{
      .path = {request.path.begin(), request.path.end()}, .data = request.data, .repair = request.repair};
  if (volume.withdrawn) co_return fail(EIO, "the filesystem has withdrawn: {}", volume.withdraw_reason);
  if (volume.options.spectator)
    co_return fail(EINVAL, "a spectator mount replays no journals, so it cannot check the volume");
  if (options.repair && !volume.writable()) co_return fail(EROFS, "the mount is read-only, so it cannot repair");
  if (!request.position) {
    const Result<SpaceFigures> figures = co_await fs_.allocator().totals().figures();
    co_return json(reports::ScrubStart{.volume = ondisk::describe_uuid(std::as_bytes(std::span(fs_.superblock().uuid))),
                                       .inodes = figures ? figures->dinodes : 0,
                                       .position = encode_position({})});
  }
  CO_TRY(scrub::Position position, decode_position(*request.position));
  const std::string key =
      fmt::format("{} {} {} {}", request.run.value_or(0), options.data, options.repair, options.path);
  auto kept = runs_.extract(key);
  auto run = kept ? std::move(kept.mapped()) : std::make_unique<scrub::Scrub>(fs_, monitor_, std::move(options));
  const std::uint64_t cost_before = run->cost_bytes();
  CO_TRY(const std::optional<scrub::Verdict> found, co_await run->step(position));
  reports::ScrubStep reply{.position = encode_position(position),
                           .stage = kScrubStages.at(std::to_underlying(position.stage)),
                           .checked = position.inodes,
                           .cost_bytes = run->cost_bytes() - cost_before,
                           .finding = found ? std::optional(describe_verdict(*found)) : std::nullopt};
  const scrub::Coverage& coverage = run->coverage();
  reply.checksums = {.blocks = coverage.blocks, .covered = coverage.sealed, .added = coverage.newly_sealed};
  if (const std::string_view obstacle = scrub::obstacle_to_sealing(fs_); !coverage.is_whole() && !obstacle.empty())
    reply.checksums.obstacle = std::string(obstacle);
  if (position.stage == ScrubStage::done) {
    reply.damage = summarize_damage(damage());
  } else {
    if (runs_.size() >= kMostScrubsKept) runs_.erase(runs_.begin());
    runs_[key] = std::move(run);
  }
  co_return json(reply);
}

Task<Result<json>> MountScrub::answer(json request, std::stop_token stop) {
  const std::optional<Gate::Pass> pass = gate_.enter();
  CancellationToken token(fs_.volume().executor);
  const auto cancel = [&token] { token.cancel(); };
  const std::stop_callback client_gone(stop, cancel);
  const std::stop_callback mount_ends(ending_.get_token(), cancel);
  const CancellationScope cancellable(token);
  Result<json> reply = pass ? co_await step(request) : fail(ECANCELED);
  if (!reply && ending_.stop_requested()) co_return fail(ECANCELED, "the mount is ending or rejoining");
  co_return reply;
}

Task<void> MountScrub::end() {
  ending_.request_stop();
  co_await gate_.close();
  co_await monitor_.end();
}

}  // namespace corral
