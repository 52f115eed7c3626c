/// The epoch of a volume's seals (base/ondisk/seal.h). It is derived from the newest header of each journal, so it
/// changes by itself before a program that does not seal can change a block. docs/internals/CHECKSUMS.md has the proof.
#pragma once

#include <optional>
#include <span>

#include "journal/log_head.h"
#include "journal/offline/volume_reader.h"

namespace corral {

struct VolumeEpoch {
  ondisk::Epoch value{};
  /// Such a program is using a journal, or has died with it. Its next commit ends the epoch.
  bool has_older_writer = false;
};

/// `heads` are those of all journals, by number. The caller is taking the journal `own` over.
VolumeEpoch derive_epoch(std::span<const JournalHead> heads, std::optional<JournalId> own = {});

/// Reads the journals without a lock, beside any nodes. The result is no older than the call.
Task<Result<VolumeEpoch>> read_epoch(Executor& executor, Device& device, std::optional<JournalId> own = {});

}  // namespace corral
