/// The device under a repair with --undo. No write reaches the disk before the contents that it replaces are durable in
/// the undo file. It lies below all of fsck, so this includes journal replay.
///
/// Like a volatile write cache, it holds cached writes until the next flush, so that many share one sync of the file.
/// After any failure to save or write, every call fails, and the disk is as after a power cut.
#pragma once

#include <map>
#include <optional>

#include "base/async/sync.h"
#include "base/memory/aligned_buffer.h"
#include "base/ondisk/geometry.h"
#include "fs/fsck/salvage_device.h"
#include "journal/journal_map.h"
#include "tools/fsck_corral/undo_file.h"

namespace corral::undo {

class UndoDevice final : public ForwardingDevice {
 public:
  UndoDevice(Executor& executor, Device& device, UndoFile file)
      : ForwardingDevice(device), disk_(device), file_(std::move(file)), busy_(executor) {}

  /// Records hashes of the superblock and the journals, by which roll_back() recognises the volume and a later mount.
  /// Call this once, before the first write.
  Task<Result<>> record_identity(ondisk::Geometry geometry, std::vector<JournalMap> journals);
  /// Whether any write may have reached the disk.
  bool has_written() const { return has_written_; }

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> flush() override;
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EOPNOTSUPP); }
  Task<Result<>> write_zeros(std::uint64_t, std::uint64_t) override { co_return fail(EOPNOTSUPP); }

 private:
  Task<Result<>> record_hashes(RecordType type, std::uint64_t offset_bytes, std::uint64_t size_bytes);
  Task<Result<>> save(std::uint64_t offset_bytes, WriteSpan after);
  Task<Result<>> save_and_write_held();
  Task<Result<>> release_held();
  Task<Result<>> flush_held();
  bool holds(std::uint64_t offset_bytes, std::uint64_t size_bytes) const;

  fsck::SalvageDevice disk_;  ///< the same device, whose bad sectors can be saved as zeros
  UndoFile file_;
  Mutex busy_;
  std::map<std::uint64_t, AlignedBuffer> held_;  ///< by offset; they do not overlap
  std::size_t held_bytes_ = 0;
  std::optional<Error> failure_;
  bool has_identity_ = false;
  bool has_written_ = false;
  bool flushed_ = false;  ///< since the last record
};

}  // namespace corral::undo
