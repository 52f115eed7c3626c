#include "journal/replay.h"

#include <array>
#include <chrono>
#include <optional>
#include <utility>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/statfs_file.h"
#include "base/ondisk/validate.h"
#include "journal/in_place_writer.h"

namespace corral {

using namespace ondisk;

namespace {

/// More than a replay writes behind the head; real journals have at least 2048 blocks.
constexpr std::uint32_t kSmallestJournalBlocks = 16;

/// Where the next header goes.
struct LogEnd {
  std::uint32_t block;
  std::uint64_t sequence;
  LogMark mark;
};

Task<Result<>> write_header(const ReplayJob& job, LogEnd& end, std::uint32_t flags) {
  const AlignedBuffer header = encode_log_header(job.journal.geometry, job.journal.map,
                                                 {.journal = job.id,
                                                  .journal_inode = job.inode,
                                                  .sequence = end.sequence,
                                                  .flags = flags,
                                                  .tail = 0,
                                                  .block = end.block,
                                                  .time = job.journal.executor.clock().wall(),
                                                  .extras = {},
                                                  .mark = end.mark});
  CO_TRY_VOID(
      co_await job.journal.device.write(job.journal.offset_bytes(end.block), header.span(), WriteMode::write_through));
  end.block = job.journal.forward(end.block, 1);
  ++end.sequence;
  co_return Result<>();
}

/// The node's statfs file. Empty if the file is damaged: the node that opens it for use reports that.
Task<Result<std::optional<AlignedBuffer>>> read_local_statfs(const ReplayJob& job) {
  const Geometry& geometry = job.journal.geometry;
  if (!check_pointer(job.local_statfs, geometry.superblock(), "statfs file", geometry, job.volume_blocks))
    co_return std::nullopt;
  AlignedBuffer block(geometry.block_size(), false);
  CO_TRY_VOID(co_await job.journal.device.read(geometry.offset_bytes(job.local_statfs), block.span()));
  if (!check_statfs_file(block.span(), job.local_statfs, geometry)) co_return std::nullopt;
  co_return std::move(block);
}

/// What the node had counted stands in its file, and in every header: the kernel's replay believes the header. Where a
/// part of the log was skipped that may have held the file, the header alone tells.
Task<Result<>> believe_head(const ReplayJob& job, const LogHeaderExtras& head) {
  if (!head.statfs_inode || head.statfs_inode != job.local_statfs) co_return Result<>();
  CO_TRY(std::optional<AlignedBuffer> local, co_await read_local_statfs(job));
  if (!local) co_return Result<>();
  auto& counts = view<StatfsChange>(local->span(), sizeof(Dinode));
  const auto total = static_cast<std::uint64_t>(head.local_total);
  const auto free = static_cast<std::uint64_t>(head.local_free);
  const auto dinodes = static_cast<std::uint64_t>(head.local_dinodes);
  if (counts.total == total && counts.free == free && counts.dinodes == dinodes) co_return Result<>();
  const std::uint32_t syndrome = seal_syndrome(local->span());
  counts.total = total;
  counts.free = free;
  counts.dinodes = dinodes;
  set_seal_syndrome(local->span(), syndrome);
  co_return co_await job.journal.device.write(job.journal.geometry.offset_bytes(job.local_statfs),
                                              std::as_const(*local).span(), WriteMode::cached);
}

/// The next search must end at the header just written. A newer one elsewhere, valid but out of order, would make it
/// believe an old state, and lose what is written from now on.
Task<Result<>> check_order(const ReplayJob& job, std::uint64_t written) {
  CO_TRY(const JournalHead head, co_await find_head(job.journal));
  if (head.sequence == written) co_return Result<>();
  co_return fail_corrupt("log header at journal block {}: sequence {}, expected no more than {}; run fsck", head.block,
                         head.sequence, written);
}

/// The header behind everything that was found, which leaves the log empty.
Task<Result<>> end_log(const ReplayJob& job, ReplayReport& report) {
  LogEnd end{report.next_block, report.next_sequence, report.head.mark};
  const std::uint32_t work_left = job.afterwards == JournalEnd::done ? 0 : kLogHeadFlushFreeze;
  // As in Journal::end_log(), the log stays empty if either copy is damaged.
  for (int copy = 0; copy < 2; ++copy)
    CO_TRY_VOID(co_await write_header(job, end, kLogHeadUnmount | kLogHeadRecovery | work_left));
  report.next_block = end.block;
  report.next_sequence = end.sequence;
  co_return co_await check_order(job, end.sequence - 1);
}

Task<Result<>> write_volume(const ReplayJob& job, ReplayReport& report) {
  CO_TRY_VOID(co_await write_in_place(job.journal, report.head.tail, report.plan.blocks));
  if (report.plan.unknown_descriptors > 0) CO_TRY_VOID(co_await believe_head(job, report.head.extras));
  CO_TRY_VOID(co_await job.journal.device.flush());
  co_return co_await end_log(job, report);
}

std::int64_t milliseconds(Duration duration) {
  return std::chrono::duration_cast<std::chrono::milliseconds>(duration).count();
}

Task<Result<ReplayReport>> look_and_replay(const ReplayJob& job) {
  const Executor& executor = job.journal.executor;
  const std::uint32_t id = job.id.value;
  ReplayReport report;
  const Time begin = executor.now();
  job.log.info("jid={}: Looking at journal...", id);
  if (job.head) {
    report.head = *job.head;
  } else {
    CO_TRY(report.head, co_await find_head(job.journal));
  }
  const Time head_found = executor.now();
  report.times.head = head_found - begin;
  report.next_block = job.journal.forward(report.head.block, 1);
  report.next_sequence = report.head.sequence + 1;
  job.log.info("jid={}: Journal head lookup took {} ms", id, milliseconds(report.times.head));
  if (!report.head.found) job.log.warning("jid={}: The journal holds no log header; treating it as empty", id);
  if (report.head.clean()) {
    if (job.afterwards == JournalEnd::work_left_always && !job.dry_run) CO_TRY_VOID(co_await end_log(job, report));
    co_return report;
  }

  job.log.info("jid={}: {} journal...{:#x} to {:#x}", id, job.dry_run ? "Would replay" : "Replaying", report.head.tail,
               report.head.block);
  const WritableBlocks writable(job.volume_blocks, job.journal.geometry, job.journals);
  if (job.salvaged != nullptr) {
    report.plan = *job.salvaged;
  } else {
    CO_TRY(report.plan, co_await scan_log(job.journal, report.head, writable));
  }
  const Time scanned = executor.now();
  report.times.scan = scanned - head_found;
  if (report.plan.unknown_descriptors > 0)
    job.log.warning("jid={}: Skipped {} log descriptors of unknown type", id, report.plan.unknown_descriptors);
  if (report.plan.flipped_bits > 0)
    job.log.warning("jid={}: Corrected {} flipped bits in the log; check the storage", id, report.plan.flipped_bits);
  if (!job.dry_run) {
    if (job.before_writing) CO_TRY_VOID(co_await job.before_writing(report.head));
    CO_TRY_VOID(co_await write_volume(job, report));
    report.replayed = true;
    report.times.write = executor.now() - scanned;
  }
  job.log.info("jid={}: {} {} of {} blocks", id, job.dry_run ? "Would replay" : "Replayed", report.plan.replayed_blocks,
               report.plan.blocks.size());
  job.log.info("jid={}: Found {} revoke tags", id, report.plan.revokes);
  if (report.replayed)
    job.log.info("jid={}: Journal replayed in {} ms [head: {} ms, scan: {} ms, write: {} ms]", id,
                 milliseconds(report.times.total()), milliseconds(report.times.head), milliseconds(report.times.scan),
                 milliseconds(report.times.write));
  co_return report;
}

}  // namespace

Task<Result<ReplayReport>> replay_journal(ReplayJob job) {
  if (job.journal.map.size_blocks() < kSmallestJournalBlocks)
    co_return fail_corrupt("journal {}: {} blocks long, expected at least {}", job.id.value,
                           job.journal.map.size_blocks(), kSmallestJournalBlocks);
  Result<ReplayReport> report = co_await look_and_replay(job);
  if (report) {
    job.log.info("jid={}: Done", job.id.value);
    co_return report;
  }
  job.log.error("jid={}: Failed: {}", job.id.value, report.error().describe());
  co_return std::unexpected(report.error().within(fmt::format("journal {}", job.id.value)));
}

}  // namespace corral
