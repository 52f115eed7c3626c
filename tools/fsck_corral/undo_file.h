/// The undo file of a repair: section "Undo files" of docs/internals/SPEC.md. UndoDevice writes it, and roll_back()
/// reads it. All calls block, which a tool can afford because another process writes its heartbeats.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::undo {

/// Contents are compared in units that every device writes atomically.
constexpr std::size_t kUnitBytes = 512;
/// The longest extent of a record. It is a multiple of every sector size.
constexpr std::size_t kMostExtentBytes = 1 << 20;

using Hash = std::uint64_t;
/// One hash for each unit.
std::vector<Hash> hash_units(std::span<const std::byte> bytes);
Hash combine(std::span<const Hash> hashes);

enum class RecordType : std::uint8_t {
  superblock = 1,  ///< identifies the volume
  journal = 2,     ///< shows whether the volume was mounted
  write = 3,       ///< a write of the repair
  write_over_bad_sectors = 4,
};

struct Record {
  RecordType type = RecordType::write;
  std::uint64_t offset_bytes = 0;
  std::uint32_t size_bytes = 0;
  /// For a write, the hash of each unit after the write. Otherwise combine() of the units before the repair.
  std::vector<Hash> hashes{};
  /// For a write, the contents before the write. Bad sectors are zeros.
  std::vector<std::byte> before{};
  /// The device was flushed between the previous write and this one.
  bool follows_flush = false;

  bool is_write() const { return type >= RecordType::write; }
};

class UndoFile {
 public:
  /// Only the owner can read the file, because it may hold file data and the cluster secret. EEXIST if the path is
  /// taken: that file may be the only way back from an earlier repair.
  static Result<UndoFile> create(const std::string& path);
  /// Fails if the file is no undo file, or is shorter than its header says.
  static Result<UndoFile> open(const std::string& path);

  const std::string& path() const { return path_; }
  /// The record counts only after commit(). After an error the file must not be written again.
  Result<> append(const Record& record);
  /// Makes all appended records durable.
  Result<> commit();

  /// Records are stored from begin() to end().
  static std::uint64_t begin();
  std::uint64_t end() const { return end_; }
  /// Reads and verifies the record at `position`, and advances `position` to the next one.
  Result<Record> read(std::uint64_t& position) const;

 private:
  UndoFile(std::string path, FileDescriptor file) : path_(std::move(path)), file_(std::move(file)) {}
  Result<> write_at(std::uint64_t position, std::span<const std::byte> bytes);
  Result<> read_at(std::uint64_t position, std::span<std::byte> bytes) const;
  std::unexpected<Error> system_failure() const;

  std::string path_;
  FileDescriptor file_;
  std::uint64_t end_ = begin();
};

}  // namespace corral::undo
