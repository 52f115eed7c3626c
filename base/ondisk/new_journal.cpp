#include "base/ondisk/new_journal.h"

#include "base/ondisk/checksum.h"
#include "base/ondisk/layout.h"
#include "base/ondisk/seal.h"

namespace corral::ondisk {

/// A header in every block, rising from 0: whatever the device held before, the last block is the journal's head.
void fill_new_journal_block(std::span<std::byte> block, const NodeDinodes& node, std::uint64_t place, BlockNo address,
                            WallTime now) {
  auto& header = view<LogHeader>(block);
  header.header.set(MetaType::log_header);
  header.header.checksum = kFirstLineage;
  header.sequence = place;
  header.flags = kLogHeadUnmount | kLogHeadUserspace;
  header.block_number = static_cast<std::uint32_t>(place);
  header.tail = header.block_number;
  header.seconds = static_cast<std::uint64_t>(now.seconds);
  header.nanoseconds = now.nanoseconds;
  header.addr = address.value;
  header.journal_inode = node.journal.value;
  header.statfs_addr = node.statfs_change.value;
  header.quota_addr = node.quota_change.value;
  header.hash = log_header_hash(header);
  header.crc = log_header_crc(block);
}

void fill_new_quota_change_block(std::span<std::byte> block) {
  view<MetaHeader>(block).set(MetaType::quota_change);
}

}  // namespace corral::ondisk
