/// The snapshot record, which is one sector in front of the superblock. GFS2 leaves that space unused.
///
/// A server writes it once, before its cut. A writer that gives up on the server overwrites it, and only then writes
/// chunks that were not saved. So a read of the device has returned the bytes of the cut if a later read of the record
/// still shows the snapshot as running. That holds whatever stalls or dies, because no clock is involved and no write
/// brings the record back (docs/model/snapshot.pml).
#pragma once

#include <cstdint>
#include <string>

#include "base/disk/device.h"
#include "fs/snapshot/message.h"

namespace corral::snapshot {

inline constexpr std::uint64_t kRecordOffsetBytes = std::uint64_t{60} << 10;

struct Record {
  std::uint64_t id = 0;  ///< 0 if the sector holds no valid record
  EndCause cause = EndCause::none;
  std::string reason{};
  bool is_foreign = false;  ///< the sector holds neither zeros nor a record

  bool is_running() const { return id != 0 && cause == EndCause::none; }
};

/// The device must keep the memory of its transfers (base/disk/kept_memory_device.h).
Task<Result<Record>> read_record(Device& device);
/// A long reason is cut.
Task<Result<>> write_record(Device& device, Record record);

}  // namespace corral::snapshot
