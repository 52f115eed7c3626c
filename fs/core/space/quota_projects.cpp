// QuotaTable: the usage and limits of projects.
#include <algorithm>
#include <bit>
#include <cstdlib>

#include "fs/core/space/quota_table.h"

namespace corral {

using ondisk::ProjectRecord;

namespace {

/// A node's unmerged usage is at most this share of the limit, or the minimum below. docs/guide/quotas.md states the
/// bound.
constexpr std::uint64_t kUnmergedShare = 100;
constexpr std::uint64_t kLeastUnmergedBytes = 1 << 20;
constexpr std::uint64_t kLeastUnmergedInodes = 16;

void add_change(ProjectRecord& record, QuotaId id, std::int64_t change) {
  if (!record.is_of(id.id)) return;
  ondisk::be64& used = id.kind == QuotaKind::project_blocks ? record.blocks : record.inodes;
  used = used + static_cast<std::uint64_t>(change);
}

/// Calls `change` with the record in its own type.
template <class Change>
void as_project(ondisk::Quota& stored, Change change) {
  auto record = std::bit_cast<ProjectRecord>(stored);
  change(record);
  stored = std::bit_cast<ondisk::Quota>(record);
}

}  // namespace

QuotaFigures QuotaTable::project_figures(QuotaId id, const ondisk::Quota& stored) {
  const auto record = std::bit_cast<ProjectRecord>(stored);
  if (!record.is_of(id.id)) return {};
  if (id.kind == QuotaKind::project_blocks)
    return {.limit = record.block_limit, .used = static_cast<std::int64_t>(record.blocks.value())};
  return {.limit = record.inode_limit, .used = static_cast<std::int64_t>(record.inodes.value())};
}

Task<Result<>> QuotaTable::open_projects(InodeRef file) {
  if (changes_file_ != nullptr && !changes_.is_open()) CO_TRY_VOID(co_await open_changes());
  project_file_.emplace(volume_, allocator_, tree_, std::move(file));
  co_return Result<>{};
}

void QuotaTable::add_own_changes(ProjectRecord& record) const {
  for (const QuotaId id : QuotaId::of_project(record.id))
    if (const auto entry = entries_.find(id); entry != entries_.end()) add_change(record, id, entry->second.change);
}

Task<Result<std::optional<ProjectRecord>>> QuotaTable::project(std::uint32_t id) {
  if (id == 0 || !project_file_) co_return std::nullopt;
  CO_TRY(const ondisk::Quota stored, co_await project_file_->read({QuotaKind::project_blocks, id}));
  auto record = std::bit_cast<ProjectRecord>(stored);
  if (!record.is_of(id)) co_return std::nullopt;
  add_own_changes(record);
  co_return record;
}

Task<Result<std::map<std::uint64_t, ProjectRecord>>> QuotaTable::project_records() {
  std::map<std::uint64_t, ProjectRecord> records;
  if (!project_file_) co_return records;
  CO_TRY(const auto stored, co_await project_file_->read_all());
  for (const auto& [number, bytes] : stored)
    add_own_changes(records.emplace_hint(records.end(), number, std::bit_cast<ProjectRecord>(bytes))->second);
  co_return records;
}

Task<Result<>> QuotaTable::update_project_file(std::vector<QuotaId> ids, const RecordChange& change) {
  if (!project_file_) co_return fail(ENOENT, "the volume has no directory quotas");
  co_return co_await project_file_->update(
      std::move(ids), 1, [&](Transaction& transaction, QuotaId id, ondisk::Quota& stored) {
        as_project(stored, [&](ProjectRecord& record) { change(transaction, id, record); });
        for (const QuotaId kind : QuotaId::of_project(id.id))
          if (const auto entry = entries_.find(kind); entry != entries_.end())
            entry->second.record = project_figures(kind, stored);
      });
}

Task<Result<>> QuotaTable::update_projects(std::array<std::uint32_t, 2> projects, const ProjectChange& change) {
  std::vector<QuotaId> ids;
  for (const std::uint32_t project : projects)
    if (project != 0 && (ids.empty() || ids.front().id != project)) ids.push_back({QuotaKind::project_blocks, project});
  co_return co_await update_project_file(
      std::move(ids),
      [&](Transaction& transaction, QuotaId id, ProjectRecord& record) { change(transaction, id.id, record); });
}

/// The changes of a released project are dropped.
Task<Result<>> QuotaTable::merge_own(std::vector<QuotaId> ids) {
  co_return co_await update_project_file(std::move(ids),
                                         [this](Transaction& transaction, QuotaId id, ProjectRecord& record) {
                                           Entry& entry = entries_[id];
                                           add_change(record, id, entry.change);
                                           write_change(transaction, id, entry, 0);
                                         });
}

Task<Result<>> QuotaTable::sync_projects() {
  if (!counts_projects()) co_return Result<>{};
  std::vector<QuotaId> changed;
  for (const auto& [id, entry] : entries_)
    if (id.is_project() && entry.slot) changed.push_back(id);
  co_return co_await merge_own(std::move(changed));
}

Task<Result<>> QuotaTable::take_over_projects(LockedInode left) {
  // The file is read past the cache, and this node may have changed it before.
  CO_TRY_VOID(co_await volume_.journal->sync(left.owner()));
  QuotaChanges changes(volume_, tree_);
  CO_TRY(const auto found, co_await changes.open(std::move(left)));
  for (const QuotaChanges::Change& change : found) {
    if (!change.id.is_project()) continue;
    CO_TRY_VOID(
        co_await update_project_file({change.id}, [&](Transaction& transaction, QuotaId id, ProjectRecord& record) {
          add_change(record, id, change.blocks);
          changes.write(transaction, {change.slot, id, 0});
        }));
  }
  co_return Result<>{};
}

std::uint64_t QuotaTable::most_unmerged(QuotaId id, std::uint64_t limit) const {
  const std::uint64_t least =
      id.kind == QuotaKind::project_blocks ? volume_.geometry.blocks_for(kLeastUnmergedBytes) : kLeastUnmergedInodes;
  return std::max(limit / kUnmergedShare, least);
}

Task<Result<QuotaTable::Promise>> QuotaTable::promise_project(QuotaId id, std::uint64_t least, std::uint64_t more,
                                                              bool may_wait) {
  if (!counts_projects() || id.id == 0 || least + more == 0) co_return Promise();
  for (;;) {
    while (!entries_[id].record)
      CO_TRY_VOID(co_await look_up(id));
    const Entry& entry = entries_[id];
    const std::uint64_t limit = entry.record.value_or(QuotaFigures{}).limit;
    if (limit == 0) co_return Promise();
    const std::uint64_t most = std::max(most_unmerged(id, limit), least);
    const std::uint64_t allowed = std::min({allowance(id, least), least + more, most});
    if (allowed < least) co_return fail(EDQUOT);
    if (static_cast<__int128_t>(entry.change) + entry.promised + allowed <= most) co_return grant({id}, allowed);
    if (entry.change > 0) {
      CO_TRY_VOID(co_await merge_own({id}));
      continue;
    }
    if (!may_wait) co_return fail(ENOSPC);
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await promise_ended_.wait_interruptibly();
  }
}

}  // namespace corral
