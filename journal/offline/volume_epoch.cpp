#include "journal/offline/volume_epoch.h"

#include <vector>

#include "journal/offline/journals.h"

namespace corral {

namespace {
/// A node that goes round its whole journal during the search can make it end at an old header. The node has then
/// overwritten that header too.
Task<Result<JournalHead>> confirm_head(JournalAccess journal, JournalHead head) {
  while (head.found) {
    CO_TRY(const std::optional<JournalHead> again,
           co_await header_before(journal, {journal.forward(head.block, 1), head.sequence + 1}));
    if (again) break;
    CO_TRY(head, co_await find_head(journal));
  }
  co_return head;
}
}  // namespace

VolumeEpoch derive_epoch(std::span<const JournalHead> heads, std::optional<JournalId> own) {
  VolumeEpoch epoch{.value = ondisk::kFirstEpoch};
  for (JournalId id; const JournalHead& head : heads) {
    // A new journal adds nothing.
    epoch.value += head.mark.lineage - ondisk::kFirstLineage;
    epoch.has_older_writer |= !head.is_marked && !head.clean() && id != own;
    ++id;
  }
  if (!epoch.value) ++epoch.value;
  return epoch;
}

Task<Result<VolumeEpoch>> read_epoch(Executor& executor, Device& device, std::optional<JournalId> own) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const std::vector<OfflineJournal> journals, co_await find_journals(executor, volume));
  const std::vector<Result<JournalHead>> found = co_await find_heads(executor, volume, journals);
  std::vector<JournalHead> heads;
  for (const OfflineJournal& journal : journals) {
    CO_TRY(const JournalHead head, found[journal.id.value]);
    CO_TRY(const JournalHead newest, co_await confirm_head({executor, device, volume.geometry(), journal.map}, head));
    heads.push_back(newest);
  }
  co_return derive_epoch(heads, own);
}

}  // namespace corral
