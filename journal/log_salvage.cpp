#include "journal/log_salvage.h"

#include <algorithm>
#include <vector>

#include "base/ondisk/validate.h"

namespace corral {

namespace {

/// Returns each commit as a log of its own. Logged file data cannot pass for a header, because it is escaped.
Task<Result<std::vector<JournalHead>>> split_into_commits(JournalAccess journal, JournalHead head, LogReader& reader) {
  const std::uint32_t block_size = journal.geometry.block_size();
  std::vector<JournalHead> commits;
  JournalHead commit = head;
  reader.request(head.tail, journal.distance(head.tail, head.block) + 1);
  for (;;) {
    CO_TRY(LogReader::Chunk chunk, co_await reader.next());
    if (chunk.bytes.empty()) co_return commits;
    for (commit.block = chunk.first_block; !chunk.bytes.empty(); ++commit.block) {
      const auto block = chunk.bytes.first(block_size);
      chunk.bytes = chunk.bytes.subspan(block_size);
      if (!ondisk::has_meta_type(block, ondisk::MetaType::log_header) ||
          !ondisk::check_log_header(block, FileBlock(commit.block)))
        continue;
      if (commit.block != commit.tail) commits.push_back(commit);
      commit.tail = journal.forward(commit.block, 1);
    }
  }
}

void apply_later_revokes(LogPlan& plan, const std::set<BlockNo>& revoked) {
  for (LoggedBlock& block : plan.blocks) {
    if (block.fate == LoggedBlock::Fate::revoked || !revoked.contains(block.place)) continue;
    --plan.replayed_blocks;
    if (block.fate == LoggedBlock::Fate::write) --plan.written_blocks;
    block.fate = LoggedBlock::Fate::revoked;
  }
}

}  // namespace

Task<Result<SalvagedLog>> salvage_log(JournalAccess journal, JournalHead head, const WritableBlocks& writable,
                                      std::set<std::uint32_t> unreadable) {
  CHECK_INVARIANT(!head.clean());
  LogReader reader(journal);
  const auto commits = co_await split_into_commits(journal, head, reader);
  co_await reader.stop();
  if (!commits) co_return std::unexpected(commits.error());
  SalvagedLog salvaged;
  JournalHead kept = head;
  kept.block = head.tail;
  std::set<BlockNo> revoked_later;
  for (const JournalHead& commit : *commits) {
    const Result<LogPlan> plan = co_await scan_log(journal, commit, writable);
    if (!plan && plan.error().kind() != ErrorKind::corrupt) co_return std::unexpected(plan.error());
    const bool readable = std::ranges::none_of(unreadable, [&](std::uint32_t block) {
      return journal.distance(commit.tail, block) < journal.distance(commit.tail, commit.block);
    });
    if (plan && readable && salvaged.lost_commits == 0) {
      ++salvaged.kept_commits;
      kept.block = commit.block;
      continue;
    }
    ++salvaged.lost_commits;
    if (plan) revoked_later.insert(plan->revoked.begin(), plan->revoked.end());
  }
  CO_TRY(salvaged.plan, co_await scan_log(journal, kept, writable));
  apply_later_revokes(salvaged.plan, revoked_later);
  co_return salvaged;
}

}  // namespace corral
